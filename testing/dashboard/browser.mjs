// Launches the system's Chromium for the tests.

import { execFileSync } from 'node:child_process';
import { chromium } from 'playwright-core';
import { serve } from './fake.mjs';

/** Returns a time limit: the target in `run timed`, and otherwise one that only detects a hang. */
export const limit = targetMs => (process.env.LITTLE_RAFT_TIMED ? targetMs : 60_000);

export async function openBrowser() {
  const executablePath = execFileSync('sh', ['-c', 'command -v chromium || command -v chromium-browser || command -v google-chrome'], { encoding: 'utf8' }).trim();
  return chromium.launch({ executablePath });
}

/** Starts a server, opens its dashboard, and passes both to `use`. A page error fails the test. */
export async function withPage(browser, server, view, use) {
  const fake = await serve(server);
  const page = await browser.newPage({ viewport: { width: 1400, height: 900 }, locale: 'en-US', ...view });
  const errors = [];
  page.on('pageerror', error => errors.push(error));
  try {
    await page.goto(fake.url);
    await page.locator('.group svg[role="img"]').waitFor();
    await use(page, fake);
    if (errors.length) throw errors[0];
  } finally {
    await page.close();
    await fake.stop();
  }
}

/** Opens `url` for the duration of test `t`. A page error fails the test. */
export async function openPage(t, browser, url, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1400, height: 900 }, locale: 'en-US', ...options });
  const errors = [];
  page.on('pageerror', error => errors.push(error));
  page.setDefaultTimeout(60_000);
  t.after(async () => {
    await page.close();
    if (errors.length) throw errors[0];
  });
  await page.goto(url);
  return page;
}

/** Waits for a heading that contains or matches `name`. */
export const heading = (page, name) => page.getByRole('heading', { name }).first().waitFor();

/** Returns a function that lists each text that the elements at `selector` have had since this call. */
export async function recordTexts(page, selector) {
  const texts = await page.evaluateHandle(selector => {
    const seen = new Set();
    const record = () => document.querySelectorAll(selector).forEach(element => seen.add(element.textContent));
    new MutationObserver(record).observe(document.body, { subtree: true, childList: true, characterData: true });
    record();
    return seen;
  }, selector);
  return () => texts.evaluate(seen => [...seen]);
}
