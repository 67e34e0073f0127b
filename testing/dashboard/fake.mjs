// A fake dashboard server with synthetic clusters. Run it manually with `node fake.mjs demo 8080`.

import { createServer } from 'node:http';
import { readFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { frameAt, past, story, termAfter } from './group.mjs';

const web = new URL('../../library/dashboard/web/', import.meta.url);
const types = { html: 'text/html', css: 'text/css', js: 'text/javascript', svg: 'image/svg+xml' };
const policy = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; connect-src 'self'";

/** Starts a server. `options` configure the cluster, and `events` is the length of its history. */
export async function serve({ mode = 'watch', port = 0, events = 56, intervalMs = 150, ...options } = {}) {
  const cluster = { term: termAfter(events), ...options, entries: 12345 };
  const streams = new Set();
  let history = past(events, Date.now() - 1000, options);
  const send = (response, value) => response.write(`data: ${JSON.stringify(value)}\n\n`);
  const ticker = setInterval(() => {
    cluster.entries += 3;
    const frame = frameAt(Date.now(), { ...cluster, events: cluster.pendingEvents?.splice(0) });
    if (frame.events?.length) history.push(frame);
    streams.forEach(stream => send(stream, frame));
  }, intervalMs);

  const act = ({ action, replica, key, value }) => {
    const at = frameAt(0, cluster).replicas.findIndex(({ name }) => name === replica);
    const down = new Set(cluster.down ?? []);
    const set = condition => { cluster.conditions = { ...cluster.conditions, [at]: condition }; };
    const handlers = {
      kill: () => { down.add(at); set(undefined); },
      start: () => { down.delete(at); },
      replace: () => { down.delete(at); set(undefined); },
      pause: () => set('paused'),
      resume: () => set(undefined),
      'cut-off': () => set('cut-off'),
      reconnect: () => set(undefined),
      add: () => { cluster.size = (cluster.size ?? 3) + 1; },
      put: () => { cluster.keys = { ...cluster.keys, [key]: value }; },
      get: () => ({ value: cluster.keys?.[key] ?? null }),
    };
    const extra = handlers[action]?.() ?? {};
    cluster.down = [...down];
    if (at >= 0) cluster.pendingEvents = [{ ...story(0, 1, 1)[1](Date.now()), replica: frameAt(0, cluster).replicas[at].id }];
    const what = [action, replica ?? key].filter(Boolean).join(' ');
    return { text: { en: `Done: ${what}.`, zh: `完成：${what}。` }, ...extra };
  };

  const server = createServer(async (request, response) => {
    response.setHeader('Content-Security-Policy', policy);
    const path = new URL(request.url, 'http://host').pathname.slice(1);
    const json = value => response.setHeader('Content-Type', 'application/json').end(JSON.stringify(value));
    if (path === 'about') return json({ mode, url: 'http://127.0.0.1:7300', max_replicas: 10 });
    if (path === 'do') {
      let body = '';
      for await (const part of request) body += part;
      return json(act(JSON.parse(body)));
    }
    if (path === 'frames') {
      response.writeHead(200, { 'Content-Type': 'text/event-stream' });
      history.forEach(frame => send(response, frame));
      streams.add(response);
      return request.on('close', () => streams.delete(response));
    }
    try {
      const name = path || 'index.html';
      const content = await readFile(new URL(name, web));
      return response.setHeader('Content-Type', types[name.split('.').pop()] ?? 'text/plain').end(content);
    } catch {
      return response.writeHead(404).end();
    }
  });
  await new Promise(ready => server.listen(port, '127.0.0.1', ready));
  return {
    url: `http://127.0.0.1:${server.address().port}/`,
    port: server.address().port,
    /** Keeps the connections open but stops sending. */
    silence() {
      clearInterval(ticker);
      streams.clear();
    },
    async stop() {
      clearInterval(ticker);
      server.closeAllConnections();
      await new Promise(ready => server.close(ready));
    },
  };
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const { url } = await serve({ mode: process.argv[2], port: Number(process.argv[3] ?? 0) });
  console.log(url);
}
