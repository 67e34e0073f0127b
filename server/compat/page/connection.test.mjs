// When the server is gone, the page says so, and goes on when it's back.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { openBrowser, withPage } from './browser.mjs';
import { serve } from './fake.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

test('a lost server is noticed within 5 s, and found again', () => withPage(browser, {}, {}, async (page, fake) => {
  const gone = Date.now();
  await fake.stop();
  await page.getByRole('heading', { name: /^No news from the server since \d\d:\d\d:\d\d/ }).waitFor({ timeout: 10000 });
  const noticed = Date.now() - gone;
  assert.ok(noticed < 5000, `it took ${noticed} ms`);
  const events = await page.locator('.long li').first().getAttribute('aria-setsize');

  // The new server sends a past of its own.
  const again = await serve({ port: fake.port, events: 8 });
  try {
    await page.getByRole('heading', { name: 'All is well' }).waitFor({ timeout: 15000 });
    const more = await page.locator('.long li').first().getAttribute('aria-setsize');
    assert.ok(Number(more) > Number(events), 'the old events stay, and new ones come');
  } finally {
    await again.stop();
  }
}));

test('a server that is silent is noticed too', () => withPage(browser, {}, {}, async (page, fake) => {
  fake.silence();
  await page.getByRole('heading', { name: /^No news from the server/ }).waitFor({ timeout: 5000 });
}));
