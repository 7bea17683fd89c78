# An example for Prometheus 2.42 or later. docs/monitoring.md explains it.
global:
  scrape_interval: 30s
  evaluation_interval: 30s

rule_files:
  - alerts.yml

scrape_configs:
  # The board and the alerts find the gateways by the name of this job.
  - job_name: edge-broker
    # Mobile links are slow.
    scrape_timeout: 25s
    # Gateways with a certificate, as after edge-broker init, need the next two lines.
    # Append tls/ca.crt from the data folder of each one to gateways.crt, beside this file.
    # scheme: https
    # tls_config: { ca_file: gateways.crt }
    static_configs:
      # List every gateway by its own address, and not by one that moves within a site.
      # Each needs an admin.http that this machine can reach, such as ":9883".
      - targets:
          - edge-broker:9883

# Prometheus only shows alerts. To have them sent, name an Alertmanager:
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: ["alertmanager:9093"]
