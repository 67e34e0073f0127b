// Checks that no text is clipped, overlaps other text or causes horizontal scrolling.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { openBrowser, withPage } from './browser.mjs';
import { isDrawn, findProblems } from './layout.mjs';

let browser;
before(async () => { browser = await openBrowser(); });
after(() => browser.close());

for (const [name, server] of Object.entries({ watch: {}, demo: { mode: 'demo' } })) {
  for (const [size, long] of [[3, false], [5, true], [7, false], [7, true]]) {
    test(`${name}, ${size} replicas${long ? ' with long names' : ''}`, () => withPage(browser, { ...server, size, long, down: size > 3 ? [1] : [] }, {}, async page => {
      for (const language of ['en', 'zh-CN']) {
        if (language !== 'en') await page.getByRole('button', { name: '中文' }).click();
        await page.locator(`html[lang="${language}"]`).waitFor();
        for (const width of size === 5 ? [360, 768, 1100, 1400, 1920] : [360, 1400]) {
          await page.setViewportSize({ width, height: 900 });
          await page.waitForFunction(isDrawn);
          assert.deepEqual(await page.evaluate(findProblems), [], `${language}, ${width} px`);
        }
      }
    }));
  }
}
