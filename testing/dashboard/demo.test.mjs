// The demo's controls for the cluster and its keys.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { openBrowser, withPage } from './browser.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

test('inapplicable buttons are disabled', () => withPage(browser, { mode: 'demo', conditions: { 2: 'paused' } }, {}, async page => {
  const expected = { 'Replace ada': 'true', 'Kill ada': null, 'Resume cara': null, 'Isolate cara': 'true' };
  for (const [name, disabled] of Object.entries(expected)) {
    const button = page.getByRole('button', { name, exact: true });
    assert.equal(await button.getAttribute('aria-disabled'), disabled, name);
  }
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
  const responses = page.getByRole('log', { name: 'Responses' });
  await page.getByRole('button', { name: 'Put', exact: true }).click();
  await responses.getByText('Done: put a key.').waitFor();
  await page.getByRole('button', { name: 'Get', exact: true }).click();
  await responses.getByText("a key = it's").waitFor();
  await page.getByRole('button', { name: 'Watch', exact: true }).click();
  await page.getByLabel('Value', { exact: true }).fill('new');
  await page.getByRole('button', { name: 'Put', exact: true }).click();
  await responses.getByText('a key = new').waitFor();
  await page.getByRole('button', { name: 'Stop watching' }).click();
  await page.getByRole('button', { name: 'Watch', exact: true }).waitFor();
}));

test('Enter in a field writes the key', () => withPage(browser, { mode: 'demo' }, {}, async page => {
  await page.getByLabel('Value', { exact: true }).press('Enter');
  await page.getByRole('log', { name: 'Responses' }).getByText('Done: put greeting.').waitFor();
}));
