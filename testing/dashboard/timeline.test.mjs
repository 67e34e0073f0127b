// The event timeline stays responsive with many events, and clearly indicates when a past state is
// displayed.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { limit, openBrowser, withPage } from './browser.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

test('a click on one of 10,000 events is rendered', () => withPage(browser, { events: 10000 }, {}, async page => {
  const list = page.getByRole('list', { name: 'Events' });
  await list.locator('li[aria-setsize="10000"]').first().waitFor();
  const times = [];
  for (const at of [1, 2, 3, 4, 5]) times.push(await list.getByRole('button').nth(at).evaluate(clickAndWait));
  times.sort((a, b) => a - b);
  assert.ok(times[2] < limit(200), `clicks took ${times.map(Math.round)} ms`);
}));

/** Runs in the browser. Returns the time from a click until its frame is painted. */
async function clickAndWait(button) {
  const picture = () => new Promise(requestAnimationFrame);
  const start = performance.now();
  button.click();
  while (!button.matches('[aria-current]') || !document.querySelector('.past')) await picture();
  // The next callback runs only after the browser has painted the change.
  await picture();
  return performance.now() - start;
}

test('clicking an event shows its frame, and a button returns to the live view', () => withPage(browser, {}, {}, async page => {
  const killed = page.getByRole('list', { name: 'Events' }).getByRole('button', { name: 'ben was killed' }).first();
  await killed.click();
  await page.getByText('Viewing history').waitFor();
  await page.getByRole('heading', { name: 'No leader: 2 of 3 online' }).waitFor();
  await page.getByRole('button', { name: 'Back to live' }).click();
  await page.getByRole('heading', { name: 'Healthy:' }).waitFor();
  assert.equal(await page.getByText('Viewing history').count(), 0);
}));

test('filters show only matching events', () => withPage(browser, {}, {}, async page => {
  await page.getByRole('combobox', { name: 'Replica' }).selectOption('ada');
  await page.getByRole('combobox', { name: 'Type' }).selectOption('Elections');
  const events = page.getByRole('list', { name: 'Events' }).getByRole('button');
  await page.waitForFunction(() => [...document.querySelectorAll('.long .event-text')].every(each => /^Elections: ada /.test(each.textContent)));
  assert.ok(await events.count() > 0);
}));

test('the dashboard explains why the leader changed', () => withPage(browser, {}, {}, async page => {
  const change = page.getByRole('region', { name: 'Why the leader changed from ada to ben' });
  const reasons = await change.getByRole('listitem').allInnerTexts();
  assert.match(reasons[0], /ada was killed/);
  assert.match(reasons[1], /ben asks for votes in term \d+, because it has heard nothing from ada/);
  assert.match(reasons[2], /ben leads term/);
}));
