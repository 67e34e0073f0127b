# The README of `logs` shows the equivalent production configuration.
extensions:
  file_storage:
    directory: ${env:DIRECTORY}
receivers:
  filelog:
    include: ["${env:DIRECTORY}/*.log"]
    start_at: beginning
    storage: file_storage
    attributes: {loki.format: raw, loki.attribute.labels: log.file.name}
processors:
  batch: {timeout: 200ms, send_batch_size: 2000, send_batch_max_size: 2000}
exporters:
  loki:
    endpoint: http://127.0.0.1:${env:PORT}/loki/api/v1/push
    retry_on_failure: {initial_interval: 100ms, max_interval: 1s, max_elapsed_time: 0}
    sending_queue: {storage: file_storage, num_consumers: 1, block_on_overflow: true}
service:
  telemetry: {metrics: {level: none}}
  extensions: [file_storage]
  pipelines:
    logs: {receivers: [filelog], processors: [batch], exporters: [loki]}
