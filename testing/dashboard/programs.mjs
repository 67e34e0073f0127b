// Runs the repository's programs for the duration of a test.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';

export const TOKEN = 'a-token';
export const IDS = [1, 2, 3];

const pathOf = program => join(import.meta.dirname, '../../target/debug', program);

/** Starts a program. `url` resolves to the first URL that it prints. */
function start(program, args, options = {}) {
  const child = spawn(pathOf(program), args, { stdio: ['ignore', 'pipe', 'inherit'], ...options });
  const ended = once(child, 'exit');
  const stop = signal => { child.kill(signal); return ended; };
  return { url: urlIn(child.stdout), signal: signal => child.kill(signal), stop };
}

async function urlIn(output) {
  for await (const line of createInterface({ input: output })) {
    const [url] = line.match(/http:\/\/127\.0\.0\.1:\S+$/) ?? [];
    if (url) {
      output.resume();
      return url;
    }
  }
  throw new Error('the program printed no URL');
}

/** Runs a program during test `t`, and returns the URL that it prints. */
export function run(t, program, ...args) {
  const { url, stop } = start(program, args);
  // Unlike `finally`, this also runs after a timeout, when the child would keep Node running.
  t.after(() => stop('SIGTERM'));
  return url;
}

/** Three processes of the service example. Each receives its Raft traffic through a proxy. */
export class Service {
  #dir = mkdtempSync(join(tmpdir(), 'little-raft-service-'));
  #replicas = new Map();
  #proxies = new Map(IDS.map(id => [id, new TcpProxy(7100 + id, 7000 + id)]));

  static async start(t) {
    const service = new Service();
    t.after(() => service.#stop());
    writeFileSync(join(service.#dir, 'cluster-secret'), '4f1c09d2a6b87e35f0c1d94b7a2e6c58\n');
    await Promise.all(IDS.map(id => service.start(id)));
    return service;
  }

  async start(id, token = TOKEN) {
    writeFileSync(join(this.#dir, `token-${id}`), `${token}\n`);
    const env = { ...process.env, MEMBERS: IDS.map(id => `127.0.0.1:${7100 + id}`).join(), TOKEN_FILE: `token-${id}` };
    const replica = start('examples/service', [id], { cwd: this.#dir, env });
    this.#replicas.set(id, replica);
    await replica.url;
  }

  kill = id => this.#replicas.get(id).stop('SIGKILL');
  signal = (id, signal) => this.#replicas.get(id).signal(signal);
  dashboard = id => `http://127.0.0.1:${9000 + id}/dashboard`;

  /** Drops the Raft traffic to a replica, or restores it. Its admin port stays open. */
  setCutOff = (id, isCutOff) => this.#proxies.get(id).setCutOff(isCutOff);

  /** Writes through a replica, and repeats that until it succeeds. */
  async write(id, command = { Remove: { name: 'a-secret' } }) {
    const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(command) };
    while (!(await fetch(`http://127.0.0.1:${8000 + id}`, request)).ok);
  }

  /** Runs `littleraft-admin` for a replica, and returns its exit status. */
  tool(id, ...command) {
    const args = [...command, '--endpoints', `127.0.0.1:${9000 + id}`, '--admin-token-file', `token-${id}`];
    return promisify(execFile)(pathOf('littleraft-admin'), args, { cwd: this.#dir }).then(() => 0, error => error.code);
  }

  async #stop() {
    await Promise.all([...this.#replicas.keys()].map(this.kill));
    await Promise.all([...this.#proxies.values()].map(proxy => proxy.close()));
    rmSync(this.#dir, { recursive: true, force: true });
  }
}

/** Forwards the connections from one loopback port to another. */
class TcpProxy {
  #sockets = new Set();
  #isCutOff = false;
  #server;

  constructor(from, to) {
    this.#server = createServer({ noDelay: true }, socket => this.#forward(socket, to)).listen(from, '127.0.0.1');
  }

  #forward(client, port) {
    const server = connect({ port, host: '127.0.0.1', noDelay: true });
    for (const [socket, other] of [[client, server], [server, client]]) {
      this.#sockets.add(socket);
      socket.on('data', data => this.#isCutOff || other.write(data));
      // The other end learns of an error from the `close` that follows it.
      socket.on('error', () => {});
      socket.on('close', () => { this.#sockets.delete(socket); other.destroy(); });
    }
  }

  setCutOff(isCutOff) {
    this.#isCutOff = isCutOff;
    // A stream that has lost bytes cannot continue.
    if (!isCutOff) this.#disconnect();
  }

  close() {
    this.#disconnect();
    return new Promise(closed => this.#server.close(closed));
  }

  #disconnect() {
    for (const socket of this.#sockets) socket.destroy();
  }
}
