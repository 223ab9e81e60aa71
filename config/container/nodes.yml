# Prometheus targets for the daemons in compose.yml.
- targets: ["127.0.0.1:7711"]
  labels: {instance: one}
- targets: ["127.0.0.1:7721"]
  labels: {instance: two}
- targets: ["127.0.0.1:7731"]
  labels: {instance: three}
