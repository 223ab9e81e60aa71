# Scrape targets, one entry per daemon: its `telemetry.metrics_addr`, which defaults to this address, and the name
# that dashboards and alerts show for it. Prometheus reloads this file when it changes.
- targets: ["127.0.0.1:7701"]
  labels: {instance: local}
