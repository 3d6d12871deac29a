# An OpenTelemetry Collector that receives the traces of tailrace nodes, and sends them on to Jaeger, Tempo or a vendor.
# It uses only components of the core distribution. See docs/reference/tracing.md.
#
#   TRACES_BACKEND=http://tempo:4318 otelcol --config otel-collector.yaml
#
# TRACES_BACKEND        OTLP/HTTP URL of the backend, without /v1/traces (required)
# TRACES_AUTHORIZATION  its authorization header, such as "Bearer TOKEN" (none)
# COLLECTOR_LISTEN      where nodes send their spans (127.0.0.1:4318); in a container, 0.0.0.0:4318
# COLLECTOR_MEMORY_MIB  memory above which spans are rejected (400)

receivers:
  otlp:
    protocols:
      http:
        endpoint: ${env:COLLECTOR_LISTEN:-127.0.0.1:4318}

processors:
  memory_limiter:
    check_interval: 1s
    limit_mib: ${env:COLLECTOR_MEMORY_MIB:-400}
  batch:
    timeout: 1s
    send_batch_size: 2048
    # Keeps a request below the 4 MiB that most backends accept.
    send_batch_max_size: 4096

exporters:
  otlp_http:
    endpoint: ${env:TRACES_BACKEND}
    headers:
      authorization: "${env:TRACES_AUTHORIZATION:-}"
    # Buffers spans while the backend restarts, so that the nodes don't notice the restart.
    sending_queue:
      queue_size: 200
    retry_on_failure:
      max_elapsed_time: 5m

service:
  pipelines:
    traces:
      receivers: [otlp]
      processors: [memory_limiter, batch]
      exporters: [otlp_http]
  telemetry:
    # Otherwise the Collector opens port 8888 for metrics of its own.
    metrics:
      level: none
