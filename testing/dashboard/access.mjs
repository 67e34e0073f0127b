// Helpers for the tests of accessibility.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';

const axe = await readFile(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** Fails if axe finds a serious problem. */
export async function checkAccessibility(page) {
  // The content security policy blocks external scripts, but it does not block scripts that the
  // browser driver injects.
  await page.evaluate(axe);
  const { violations } = await page.evaluate(() => window.axe.run());
  const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
  assert.deepEqual(serious.map(({ id, nodes }) => [id, nodes.map(({ html }) => html).slice(0, 3)]), []);
}

/** Presses Tab until the focus is on an element with this name. */
export async function tabTo(page, name) {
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
