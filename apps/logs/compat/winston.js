// Logs numbered lines with winston and winston-loki, which sends protobuf.
//
// Usage: winston.js PORT USER:PASSWORD COUNT
const { createLogger, format } = require('../../compat/node_modules/winston')
const LokiTransport = require('../../compat/node_modules/winston-loki')

async function main() {
  const [port, basicAuth, count] = process.argv.slice(2)
  const host = `http://127.0.0.1:${port}`
  const loki = new LokiTransport({ host, basicAuth, json: false, labels: { source: 'winston' }, format: format.printf(({ message }) => message) })
  const log = createLogger({ transports: [loki] })
  for (let number = 0; number < Number(count); number++) log.log(number % 10 ? 'info' : 'error', `line ${number}`)
  await loki.flush()
  process.exit()
}

main()
