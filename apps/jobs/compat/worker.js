// A worker that uses the npm package jackd to print and delete each job. It exits when its
// connection closes. Usage: worker.js PORT
const Jackd = require('../../compat/node_modules/jackd')

async function main() {
  const client = new Jackd()
  client.socket.on('close', () => process.exit(0))
  await client.connect({ host: '127.0.0.1', port: process.argv[2] })
  for (;;) {
    const job = await client.reserve()
    console.log(job.payload.toString())
    await client.delete(job.id)
  }
}

main().catch(() => process.exit(0))
