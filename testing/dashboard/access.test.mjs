// Accessibility: the dashboard works without a mouse, color or motion, and with a screen reader.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { after, before, test } from 'node:test';
import { openBrowser, withPage } from './browser.mjs';

const axe = await readFile(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

for (const colorScheme of ['light', 'dark']) {
  for (const server of [{ mode: 'demo' }, { mode: 'demo', down: [0, 1] }, { mode: 'watch', size: 5, down: [2] }]) {
    test(`axe finds nothing serious: ${colorScheme}, ${JSON.stringify(server)}`, () => withPage(browser, server, { colorScheme }, async page => {
      if (server.mode === 'watch') await page.locator('.long button').nth(3).click();
      // The content security policy blocks external scripts, but it does not block scripts that the
      // browser driver injects.
      await page.evaluate(axe);
      const { violations } = await page.evaluate(() => window.axe.run());
      const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
      assert.deepEqual(serious.map(({ id, nodes }) => [id, nodes.map(({ html }) => html).slice(0, 3)]), []);
    }));
  }
}

/** Presses Tab until the focus is on an element with this name. */
async function tabTo(page, name) {
  for (let presses = 0; presses < 80; presses += 1) {
    await page.keyboard.press('Tab');
    const focus = await page.evaluate(() => {
      const { activeElement: element } = document;
      const label = element.getAttribute('aria-label') ?? element.textContent;
      return { label, outline: getComputedStyle(element).outlineStyle };
    });
    if (!name.test(focus.label)) continue;
    assert.equal(focus.outline, 'solid', `the focus on ${focus.label} is visible`);
    return;
  }
  assert.fail(`Tab doesn't reach ${name}`);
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
  const last = page.locator('.long li[aria-posinset="56"] button:focus');
  await last.waitFor();
  await page.keyboard.press('Enter');
  await page.getByText('Viewing history').waitFor();
}));

test('timers are hidden with reduced motion', () => withPage(browser, {}, { reducedMotion: 'reduce' }, async page => {
  assert.equal(await page.locator('.timer').count(), 0);
}));
