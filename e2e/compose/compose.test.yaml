# Overrides examples/docker-compose/compose.yaml to disable the services whose images cannot be built locally.
services:
  jaeger: {profiles: [public-images]}
  grafana: {profiles: [public-images]}
  collector: {command: [--config=/etc/collector.yaml]}
