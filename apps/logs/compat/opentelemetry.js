// Logs numbered lines with the OpenTelemetry SDK and prints the SDK's warnings. The last line is
// too old and gets rejected.
//
// Usage: opentelemetry.js PORT TOKEN FORMAT COMPRESSION COUNT
const sdk = (name) => require(`../../compat/node_modules/@opentelemetry/${name}`)
const { diag, trace, DiagLogLevel, ROOT_CONTEXT } = sdk('api')
const { resourceFromAttributes } = sdk('resources')
const { BatchLogRecordProcessor, LoggerProvider } = sdk('sdk-logs')

async function main() {
  const [port, token, format, compression, count] = process.argv.slice(2)
  diag.setLogger({ warn: console.log, error: console.log }, DiagLogLevel.WARN)
  const { OTLPLogExporter } = sdk(format === 'json' ? 'exporter-logs-otlp-http' : 'exporter-logs-otlp-proto')
  const url = `http://127.0.0.1:${port}/otlp/v1/logs`
  const exporter = new OTLPLogExporter({ url, compression, headers: { Authorization: `Bearer ${token}` } })
  const resource = resourceFromAttributes({ 'service.name': `${format}-${compression}`, 'k8s.pod.name': 'shop-7', 'host.name': 'one' })
  const provider = new LoggerProvider({ resource, processors: [new BatchLogRecordProcessor({ exporter })] })
  const log = provider.getLogger('orders', '1.2')

  const context = trace.setSpanContext(ROOT_CONTEXT, { traceId: '0af7'.repeat(8), spanId: 'b7ad'.repeat(4), traceFlags: 1 })
  const attributes = { http: { 'status.code': 200 }, share: 0.5, paid: true, items: ['tea', -2], key: Uint8Array.of(1, 2) }
  log.emit({ body: { order: 7 }, severityNumber: 17, severityText: 'ERROR', eventName: 'failed', attributes, context })
  for (let number = 0; number < Number(count); number++) log.emit({ body: `line ${number}` })
  log.emit({ body: 'old', timestamp: new Date('2020-01-01') })
  await provider.shutdown()
}

main()
