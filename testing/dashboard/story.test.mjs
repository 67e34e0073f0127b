// Tests a new user's first steps with the demo: write a key, kill the leader, read the
// explanation of the failover, and read the key back. Also tests the demo's other buttons.
// With PICTURE=file.png, it also saves the README's screenshot.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { heading, openBrowser, openPage } from './browser.mjs';
import { run } from './programs.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

/** Starts the demo for the duration of test `t`, and returns its page once the cluster is healthy. */
async function openDemo(t) {
  const page = await openPage(t, browser, await run(t, 'littleraft-demo', '--no-tour'));
  await heading(page, 'Healthy:');
  return { page, button: name => page.getByRole('button', { name, exact: true }) };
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
  const { page, button } = await openDemo(t);
  const responses = page.getByRole('log', { name: 'Responses' });

  const before = await logs(page);
  await button('Put').click();
  await responses.getByText('OK, log index').waitFor();
  await page.waitForFunction(before => {
    const logs = [...document.querySelectorAll('td.log .hidden')].map(each => each.textContent);
    return logs.length === 3 && new Set(logs).size === 1 && logs[0] !== before;
  }, before[0]);

  const leader = await page.locator('tr.leader th').innerText();
  await button(`Kill ${leader}`).click();
  await heading(page, '1 of 3 is down: writes continue');
  const why = page.getByRole('region', { name: `Why the leader changed from replica ${leader} to` });
  await why.getByText(`Replica ${leader} was killed (SIGKILL).`).waitFor();
  // The cause is normally the closed connections, but on a busy host a timeout can come first.
  await why.getByText('started an election: ').first().waitFor();
  await paint(page);
  await button('Get').click();
  await responses.getByText('greeting = hello').waitFor();

  await button(`Start ${leader}`).click();
  await heading(page, 'Healthy:');
  await page.waitForFunction(() => new Set([...document.querySelectorAll('td.log .hidden')].map(each => each.textContent)).size === 1);
  await button('Get').click();
  await responses.getByText('greeting = hello').nth(1).waitFor();
});

test('a leader change is blamed on the kill, and not on an earlier pause', { timeout: 240_000 }, async t => {
  const { page, button } = await openDemo(t);
  const follower = await page.locator('tr.follower th').first().innerText();
  await button(`Pause ${follower}`).click();
  await button(`Resume ${follower}`).click();
  await heading(page, 'Healthy:');
  const leader = await page.locator('tr.leader th').innerText();
  await button(`Kill ${leader}`).click();
  const why = page.getByRole('region', { name: `Why the leader changed from replica ${leader} to` });
  assert.match(await why.getByRole('listitem').first().innerText(), /was killed/);
});

test('an isolated replica is detected from the reports, and can be reconnected', { timeout: 240_000 }, async t => {
  const { page, button } = await openDemo(t);
  await button('Isolate 2').click();
  await page.getByText('Replica 2 is running, but has no contact with the leader.').waitFor();
  await button('Reconnect 2').click();
  await heading(page, 'Healthy:');
});

test('the members stay visible if a replica is added while all are down', { timeout: 240_000 }, async t => {
  const { page, button } = await openDemo(t);
  for (const id of [1, 2, 3]) await button(`Kill ${id}`).click();
  await button('Add a replica').click();
  await page.getByRole('row', { name: /^4 .*joining/ }).waitFor();
  assert.deepEqual(await page.getByRole('rowheader').allInnerTexts(), ['1', '2', '3', '4']);
  await heading(page, 'No quorum: 0 of 3 online');
});

test('a repeated action takes effect once', { timeout: 240_000 }, async t => {
  const { page, button } = await openDemo(t);
  const follower = await page.locator('tr.follower th').first().innerText();
  await button(`Kill ${follower}`).evaluate(element => { element.click(); element.click(); });
  // The clicks continue during each stage of the replacement, as they do while Enter is held.
  await button(`Replace ${follower}`).evaluate(async element => {
    while (element.isConnected) {
      element.click();
      await new Promise(resolve => setTimeout(resolve));
    }
  });
  await heading(page, /^Healthy:.* [3-7] of [3-7] online/);
  const events = page.getByRole('list', { name: 'Events' });
  await page.getByRole('combobox', { name: 'Type' }).selectOption('Notes');
  await events.getByText('was killed').first().waitFor();
  const counts = ['is joining with an empty disk', 'was killed'].map(text => events.getByText(text).count());
  assert.deepEqual(await Promise.all(counts), [1, 1]);
});
