// The page's user does something to the group, and to its keys.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { openBrowser, withPage } from './browser.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

test('buttons make sense or are off', () => withPage(browser, { mode: 'demo', conditions: { 2: 'paused' } }, {}, async page => {
  const off = name => page.getByRole('button', { name, exact: true }).and(page.locator('[aria-disabled="true"]')).count();
  assert.deepEqual([await off('Replace ada'), await off('Kill ada'), await off('Resume cara'), await off('Cut off cara')], [1, 0, 0, 1]);
}));

test('a replica can be added', () => withPage(browser, { mode: 'demo' }, {}, async page => {
  await page.getByRole('button', { name: 'Add a replica' }).click();
  await page.getByRole('rowheader', { name: 'dan' }).waitFor();
  await page.getByText('Done: add.').waitFor();
}));

test('a key can be written, read and watched, and the commands are quoted', () => withPage(browser, { mode: 'demo' }, {}, async page => {
  await page.getByLabel('Key', { exact: true }).fill('a key');
  await page.getByLabel('Value', { exact: true }).fill("it's");
  await page.getByText(`put 'a key' 'it'\\''s'`).waitFor();
  const answers = page.getByRole('log', { name: 'Answers' });
  await page.getByRole('button', { name: 'Put', exact: true }).click();
  await answers.getByText('Done: put a key.').waitFor();
  await page.getByRole('button', { name: 'Get', exact: true }).click();
  await answers.getByText("a key = it's (revision 7)").waitFor();
  await page.getByRole('button', { name: 'Watch', exact: true }).click();
  await answers.getByText('a key = hello (revision 8)').waitFor();
  await page.getByRole('button', { name: 'Stop watching' }).click();
}));

test('a recording can be seen in between', () => withPage(browser, { mode: 'demo' }, {}, async page => {
  await page.getByRole('combobox', { name: 'Show' }).selectOption('An election, and a write');
  await page.getByRole('button', { name: 'Play' }).waitFor();
  await page.getByRole('combobox', { name: 'Show' }).selectOption('Live group');
  await page.getByRole('button', { name: 'Kill ada' }).waitFor();
}));
