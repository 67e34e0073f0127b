// The dashboard reports a lost connection and recovers when the server is reachable again.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { limit, openBrowser, withPage } from './browser.mjs';
import { serve } from './fake.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

test('a lost server is detected and reconnected', () => withPage(browser, {}, {}, async (page, fake) => {
  const gone = Date.now();
  await fake.stop();
  await page.getByRole('heading', { name: /^No updates from the server since \d\d:\d\d:\d\d/ }).waitFor({ timeout: limit(10000) });
  const noticed = Date.now() - gone;
  assert.ok(noticed < limit(5000), `it took ${noticed} ms`);
  const events = await page.locator('.long li').first().getAttribute('aria-setsize');

  // The new server sends its own history.
  const again = await serve({ port: fake.port, events: 8 });
  try {
    await page.getByRole('heading', { name: 'Healthy:' }).waitFor({ timeout: limit(15000) });
    const more = await page.locator('.long li').first().getAttribute('aria-setsize');
    assert.ok(Number(more) > Number(events), 'old events are kept and new ones are added');
  } finally {
    await again.stop();
  }
}));

test('an unresponsive server is detected', () => withPage(browser, {}, {}, async (page, fake) => {
  fake.silence();
  await page.getByRole('heading', { name: /^No updates from the server/ }).waitFor({ timeout: limit(5000) });
}));

test('a follower without peers does not report the other followers as failed', () => withPage(browser, { conditions: { 2: 'unknown' } }, {}, async page => {
  await page.getByRole('heading', { name: /is the leader, and writes continue\. The health of 1 of 3 is unknown/ }).waitFor();
  assert.equal(await page.locator('.verdict li, .majority, .strike').count(), 0);
}));
