// The dashboard of the service example, which stands for a user's own state machine.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { openBrowser } from './browser.mjs';

const program = join(import.meta.dirname, '../../target/debug/examples/service');
let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

/** Starts a replica. `ready` resolves once its ports are open. */
function start(id, cwd) {
  const child = spawn(program, [id], { cwd, stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = once(child, 'exit');
  const ready = new Promise((resolve, reject) => {
    child.stdout.on('data', data => String(data).includes('serves http://') && resolve());
    ended.then(() => reject(new Error(`replica ${id} has exited`)));
  });
  return { ready, kill: () => { child.kill('SIGKILL'); return ended; } };
}

test('the dashboard merges all replicas, explains a failover and shows no user data', { timeout: 240_000 }, async t => {
  const dir = mkdtempSync(join(tmpdir(), 'little-raft-service-'));
  writeFileSync(join(dir, 'admin-token'), 'a-token\n');
  writeFileSync(join(dir, 'cluster-secret'), '4f1c09d2a6b87e35f0c1d94b7a2e6c58\n');
  const replicas = new Map(['1', '2', '3'].map(id => [id, start(id, dir)]));
  // Unlike `finally`, this also runs after a timeout, when a child would keep Node running.
  t.after(async () => {
    await Promise.all([...replicas.values()].map(replica => replica.kill()));
    rmSync(dir, { recursive: true, force: true });
  });
  await Promise.all([...replicas.values()].map(replica => replica.ready));

  assert.equal((await fetch('http://127.0.0.1:9001/dashboard')).status, 401);
  const httpCredentials = { username: 'anyone', password: 'a-token' };
  const page = await browser.newPage({ viewport: { width: 1400, height: 900 }, locale: 'en-US', httpCredentials });
  const errors = [];
  page.on('pageerror', error => errors.push(error));
  await page.goto('http://127.0.0.1:9001/dashboard');
  await page.getByRole('heading', { name: 'Healthy:' }).waitFor();
  // A replica's log is shown only if its own dashboard has reported it.
  await page.locator('td.log .strip').nth(2).waitFor();
  assert.equal(await page.getByRole('button', { name: /^Kill/ }).count(), 0);

  const body = JSON.stringify({ Register: { name: 'a-secret', address: '127.0.0.1:8001' } });
  const register = () => fetch('http://127.0.0.1:8001', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body });
  while (!(await register()).ok);

  const leader = await page.locator('tr.leader th').innerText();
  await page.goto(`http://127.0.0.1:${9001 + (leader % 3)}/dashboard`);
  await page.getByRole('heading', { name: 'Healthy:' }).waitFor();
  await replicas.get(leader).kill();
  await page.getByRole('heading', { name: '1 of 3 is unreachable: writes continue' }).waitFor();
  await page.getByRole('region', { name: `Why the leader changed from replica ${leader} to` }).getByText('started an election').first().waitFor();
  assert.doesNotMatch(await page.content(), /a-secret|a-token/);
  assert.deepEqual(errors, []);
});
