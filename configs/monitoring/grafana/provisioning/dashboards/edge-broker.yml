# Loads the board. Mount ../../dashboards at this path.
apiVersion: 1
providers:
  - name: edge-broker
    type: file
    options:
      path: /etc/grafana/dashboards
