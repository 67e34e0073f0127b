// Logs numbered lines with pino and pino-loki. Usage: pino.js PORT COUNT
const { pino } = require('../../compat/node_modules/pino')
const { pinoLoki } = require('../../compat/node_modules/pino-loki')

// pino-loki does not retry. This wrapper retries each batch and keeps the batches in order.
const once = globalThis.fetch
let before = Promise.resolve()
globalThis.fetch = (url, { signal, ...options }) => {
  const send = async () => {
    for (;;) {
      const answer = await once(url, options).catch(() => null)
      if (answer && answer.status < 500) return answer
      await new Promise((resolve) => setTimeout(resolve, 100))
    }
  }
  before = before.then(send)
  return before
}

async function main() {
  const [port, count] = process.argv.slice(2).map(Number)
  const batching = { interval: 0.2, maxBufferSize: 0 }
  const stream = pinoLoki({ host: `http://127.0.0.1:${port}`, labels: { source: 'pino' }, logFormat: '{msg}', batching })
  const log = pino(stream)
  for (let number = 0; number < count; number++) {
    log.info(`line ${number}`)
    // About 3,000 lines per second.
    if (number % 30 === 0) await new Promise((resolve) => setTimeout(resolve, 10))
  }
  stream.end()
}

main()
