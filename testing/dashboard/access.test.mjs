// Accessibility: the dashboard works without a mouse, color or motion, and with a screen reader.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { checkAccessibility, tabTo } from './access.mjs';
import { openBrowser, withPage } from './browser.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

for (const colorScheme of ['light', 'dark']) {
  for (const server of [{ mode: 'demo' }, { mode: 'demo', down: [0, 1] }, { mode: 'watch', size: 5, down: [2] }]) {
    test(`axe finds nothing serious: ${colorScheme}, ${JSON.stringify(server)}`, () => withPage(browser, server, { colorScheme }, async page => {
      if (server.mode === 'watch') await page.getByRole('button', { name: 'cara votes for ben' }).first().click();
      await checkAccessibility(page);
    }));
  }
}

test('a replica can be killed and started with the keyboard', () => withPage(browser, { mode: 'demo' }, {}, async page => {
  await tabTo(page, /^Kill ada$/);
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { name: '1 of 3 is down: writes continue.' }).waitFor();
  // The same button still has the focus.
  await page.getByRole('button', { name: 'Start ada' }).and(page.locator(':focus')).waitFor();
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { name: 'Healthy:' }).waitFor();
}));

test('events can be navigated with the arrow keys', () => withPage(browser, {}, {}, async page => {
  await tabTo(page, /has all entries of the leader/);
  await page.keyboard.press('End');
  const count = await page.locator('.long li').first().getAttribute('aria-setsize');
  await page.locator(`.long li[aria-posinset="${count}"] button:focus`).waitFor();
  await page.keyboard.press('Enter');
  await page.getByText('Viewing history').waitFor();
}));

test('timers are shown by default', () => withPage(browser, {}, { reducedMotion: 'no-preference' }, async page => {
  await page.locator('.timer').first().waitFor({ state: 'attached' });
}));

test('timers are hidden with reduced motion', () => withPage(browser, {}, { reducedMotion: 'reduce' }, async page => {
  assert.equal(await page.locator('.timer').count(), 0);
}));
