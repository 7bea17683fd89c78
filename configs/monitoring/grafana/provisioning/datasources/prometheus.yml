# The Prometheus of compose.yaml. The board works with any other one, too.
apiVersion: 1
datasources:
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
    isDefault: true
    jsonData:
      # The scrape_interval of prometheus.yml. With a shorter one, charts of rates stay empty.
      timeInterval: 30s
