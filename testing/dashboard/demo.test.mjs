// The demo's controls for the cluster and its keys.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { openBrowser, withPage } from './browser.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

test('inapplicable buttons are disabled', () => withPage(browser, { mode: 'demo', conditions: { 2: 'paused' } }, {}, async page => {
  const off = name => page.getByRole('button', { name, exact: true }).and(page.locator('[aria-disabled="true"]')).count();
  assert.deepEqual([await off('Replace ada'), await off('Kill ada'), await off('Resume cara'), await off('Isolate cara')], [1, 0, 0, 1]);
}));

test('a replica can be added', () => withPage(browser, { mode: 'demo' }, {}, async page => {
  await page.getByRole('button', { name: 'Add a replica' }).click();
  await page.getByRole('rowheader', { name: 'dan' }).waitFor();
  await page.getByText('Done: add.').waitFor();
}));

test('a key can be written, read and watched, and the commands are quoted', () => withPage(browser, { mode: 'demo' }, {}, async page => {
  await page.getByLabel('Key', { exact: true }).fill('a key');
  await page.getByLabel('Value', { exact: true }).fill("it's");
  await page.getByText(`/keys/a%20key --data-raw 'it'\\''s'`).waitFor();
  const answers = page.getByRole('log', { name: 'Responses' });
  await page.getByRole('button', { name: 'Put', exact: true }).click();
  await answers.getByText('Done: put a key.').waitFor();
  await page.getByRole('button', { name: 'Get', exact: true }).click();
  await answers.getByText("a key = it's").waitFor();
  await page.getByRole('button', { name: 'Watch', exact: true }).click();
  await page.getByLabel('Value', { exact: true }).fill('new');
  await page.getByRole('button', { name: 'Put', exact: true }).click();
  await answers.getByText('a key = new').waitFor();
  await page.getByRole('button', { name: 'Stop watching' }).click();
}));
