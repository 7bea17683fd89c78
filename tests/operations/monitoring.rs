//! The Grafana board and the alert rules, with a real Prometheus.
