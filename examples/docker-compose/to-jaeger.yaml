# Overlay for collector.yaml. The collector merges its --config files, and later files take precedence.
exporters:
  otlp_grpc: {endpoint: "jaeger:4317", tls: {insecure: true}}
service:
  pipelines:
    traces: {exporters: [debug, otlp_grpc]}
