// Tests a new user's first steps with the demo: write a key, kill the leader, read the
// explanation of the failover, and read the key back.
// With PICTURE=file.png, it also saves the README's screenshot.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import { openBrowser } from './browser.mjs';

const program = join(import.meta.dirname, '../../target/debug/littleraft-demo');
let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

/** Starts the demo for the duration of test `t`, and returns the URL of its dashboard. */
function startDemo(t) {
  const child = spawn(program, ['--no-tour'], { stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = new Promise(resolve => child.on('exit', resolve));
  // Unlike `finally`, this also runs after a timeout, when the child would keep Node running.
  t.after(() => { child.kill('SIGTERM'); return ended; });
  return addressIn(child.stdout);
}

async function addressIn(output) {
  for await (const line of createInterface({ input: output })) {
    const [address] = line.match(/^\s*http:\/\/127\.0\.0\.1:\d+\/?$/) ?? [];
    if (address) {
      output.resume();
      return address.trim();
    }
  }
  throw new Error('the program printed no dashboard URL');
}

/** Saves the README's screenshot if `PICTURE` is set. */
async function paint(page) {
  if (!process.env.PICTURE) return;
  await page.locator('.link.broken').waitFor({ state: 'attached' });
  await page.getByText('round trip').waitFor();
  await page.evaluate(() => { document.activeElement.blur(); scrollTo(0, 0); });
  await page.screenshot({ path: process.env.PICTURE });
}

const logs = page => page.locator('td.log .hidden').allInnerTexts();

test('a new user writes a key, kills the leader and sees the failover explained', { timeout: 240_000 }, async t => {
  const page = await browser.newPage({ viewport: { width: 1400, height: 900 }, locale: 'en-US' });
  const errors = [];
  page.on('pageerror', error => errors.push(error));
  await page.goto(await startDemo(t));
  const heading = text => page.getByRole('heading', { name: text }).first().waitFor();
  const button = name => page.getByRole('button', { name, exact: true });
  const responses = page.getByRole('log', { name: 'Responses' });
  await heading('Healthy:');

  const before = await logs(page);
  await button('Put').click();
  await responses.getByText('OK, log index').waitFor();
  await page.waitForFunction(before => {
    const logs = [...document.querySelectorAll('td.log .hidden')].map(each => each.textContent);
    return logs.length === 3 && new Set(logs).size === 1 && logs[0] !== before;
  }, before[0]);

  const leader = await page.locator('tr.leader th').innerText();
  await button(`Kill ${leader}`).click();
  await heading('1 of 3 is down: writes continue');
  const why = page.getByRole('region', { name: `Why the leader changed from replica ${leader} to` });
  await why.getByText(`Replica ${leader} was killed (SIGKILL).`).waitFor();
  // The cause is normally the closed connections, but on a busy host a timeout can come first.
  await why.getByText('started an election: ').first().waitFor();
  await paint(page);
  await button('Get').click();
  await responses.getByText('greeting = hello').waitFor();

  await button(`Start ${leader}`).click();
  await heading('Healthy:');
  await page.waitForFunction(() => new Set([...document.querySelectorAll('td.log .hidden')].map(each => each.textContent)).size === 1);
  await button('Get').click();
  await responses.getByText('greeting = hello').nth(1).waitFor();
  assert.deepEqual(errors, []);
});
