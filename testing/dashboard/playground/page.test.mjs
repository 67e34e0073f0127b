// Uses the playground in a browser. With PICTURES=directory, the tests also save screenshots.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';
import { challenges } from '../../../playground/web/exercises/challenges.js';
import { lesson } from '../../../playground/web/exercises/lesson.js';
import { checkAccessibility, tabTo } from '../access.mjs';
import { openBrowser } from '../browser.mjs';
import { isDrawn, findProblems } from '../layout.mjs';

const root = new URL('../../../', import.meta.url);
const types = { html: 'text/html', css: 'text/css', js: 'text/javascript', svg: 'image/svg+xml' };
// The site is in a subdirectory, as it is next to the book.
const server = createServer((request, response) => readFile(new URL(`target${request.url}`, root)).then(
  content => response.setHeader('Content-Type', types[request.url.split('.').pop()] ?? 'application/wasm').end(content),
  () => response.writeHead(404).end(),
));

let browser;
before(async () => {
  await new Promise(ready => server.listen(0, '127.0.0.1', ready));
  browser = await openBrowser();
});
after(async () => {
  await browser.close();
  server.close();
});

/** Opens the playground at `fragment`, and passes the page to `use`. A page error fails the test. */
async function withPlayground(fragment, use, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1400, height: 900 }, reducedMotion: 'reduce', ...options });
  page.setDefaultTimeout(120_000);
  const errors = [];
  page.on('pageerror', error => errors.push(error));
  try {
    await page.goto(`http://127.0.0.1:${server.address().port}/playground/index.html${fragment}`);
    await page.locator('.ring svg').waitFor();
    await use(page);
    assert.deepEqual(errors, []);
  } finally {
    await page.close();
  }
}

const button = (page, name) => page.getByRole('button', { name, exact: true });
const status = page => page.getByRole('status');
const commandsOf = ({ script }) => script.flatMap(([, ...commands]) => commands);
const logs = page => page.locator('.entries').evaluateAll(all => all.map(log => [...log.children].map(entry => entry.textContent).join(', ')));
const picture = (page, name) => process.env.PICTURES && page.screenshot({ path: `${process.env.PICTURES}/${name}.png`, fullPage: true });

/** Performs a command with its own button, which shows that a learner can do it without the guide. */
const press = (page, command) => page.locator(`[data-command='${command}']:not([aria-disabled])`).dispatchEvent('click');

const phone = { viewport: { width: 360, height: 740 } };
const transcript = page => page.locator('.transcript li b').allInnerTexts();

/** Runs in the browser. Returns whether one of the elements is in the viewport, and not covered. */
const isAnyInView = elements => elements.some(element => {
  const { x, y, width, height } = element.getBoundingClientRect();
  return [y + 1, y + height - 1].every(top => element.contains(document.elementFromPoint(x + width / 2, top)));
});

async function enter(page, command) {
  await page.getByLabel('Any scenario command').fill(command);
  await button(page, 'Run').click();
}

test('the lesson can be followed with the highlighted buttons', () => withPlayground('', async page => {
  for (const [index, [text, ...commands]] of lesson.script.entries()) {
    await status(page).getByText(text).waitFor();
    await picture(page, `lesson-${index}`);
    for (const _ of commands) await page.locator('.suggested').click();
  }
  await status(page).getByText(lesson.conclusion).waitFor();
  await picture(page, 'lesson-end');
  assert.deepEqual(await logs(page), Array(3).fill('1@1 no-op, 2@1 x=1, 3@2 no-op, 4@2 x=2'));
  await status(page).getByRole('link').click();
  await page.getByRole('heading', { name: challenges[0].title }).waitFor();
}));

for (const challenge of challenges) {
  test(`${challenge.name} can be solved with the buttons, but not with its rule on`, () => withPlayground(`#${challenge.name}`, async page => {
    await picture(page, challenge.name);
    for (const command of commandsOf(challenge)) await press(page, command);
    await status(page).getByText('Solved.').waitFor();
    await picture(page, `${challenge.name}-solved`);
    await page.getByRole('checkbox').check();
    await status(page).getByText('With the rule on, no guarantee is violated.').waitFor();
  }));
}

test('a solution plays to its end', () => withPlayground('#stale-read', async page => {
  await page.clock.install();
  await button(page, 'Show the solution').click();
  await button(page, 'Play').click();
  const deadline = Date.now() + 120_000;
  while (await status(page).getByText('Solved.').count() === 0) {
    assert.ok(Date.now() < deadline, 'the playback has stopped');
    await page.clock.runFor(1000);
  }
}));

test('a challenge can be solved by keyboard at the width of a phone', () => withPlayground('#stale-read', async page => {
  for (const name of [/^Isolate, replica 1/, /^Time out, replica 2/, /^Deliver from 2 to 3/, /^Deliver until idle/, /^Write, replica 2/, /^Deliver until idle/, /^Read, replica 1/]) {
    await tabTo(page, name);
    await page.keyboard.press('Enter');
  }
  await status(page).getByText('Solved.').waitFor();
  assert.ok(await page.locator(':focus').evaluateAll(isAnyInView), 'the focused button is out of view');
  await picture(page, 'phone-keyboard');
}, phone));

test('the focus stays with the messages when the focused one is gone', () => withPlayground('#sandbox&steps=timeout+1', async page => {
  await page.getByRole('button', { name: 'Drop from 1 to 3' }).press('Enter');
  await button(page, 'Deliver all').and(page.locator(':focus')).waitFor();
}));

test('steps can be rewound and redone, and the lesson can be resumed', () => withPlayground('#lesson&steps=timeout+1,crash+1', async page => {
  await button(page, 'Undo').click();
  await button(page, 'Crash, replica 1').waitFor();
  await button(page, 'Redo').click();
  await status(page).getByText('You have left the script.').waitFor();
  await picture(page, 'lesson-left');
  await button(page, 'Return to the script').click();
  await status(page).getByText(lesson.script[1][0]).waitFor();
  await page.getByRole('slider').press('Home');
  await page.waitForURL(/#lesson$/);
}));

test('the URL restores the state, and the saved test passes', () => withPlayground('#sandbox', async page => {
  for (const command of ['timeout 2', 'deliver all until idle', 'propose 2 "x=1"', 'deliver 2->3 1', 'crash 1']) await press(page, command);
  await page.reload();
  await button(page, 'Restart, replica 1').waitFor();
  assert.deepEqual(await logs(page), ['1@1 no-op', '1@1 no-op, 2@1 x=1', '1@1 no-op, 2@1 x=1']);
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('link', { name: 'save the steps as a test' }).click()]);
  assert.match(await readFile(await download.path(), 'utf8'), /^propose 2 "x=1"\n----\n2 disk {3}entries 2@1$/m);
  execFileSync('target/debug/scenario', [await download.path()], { cwd: root, stdio: 'inherit' });
}));

test('an invalid command is reported and changes nothing', () => withPlayground('#sandbox', async page => {
  await enter(page, 'crash 9');
  await status(page).getByText('there is no replica 9').waitFor();
  await picture(page, 'invalid-command');
  await page.getByText('No steps yet.').waitFor();
}));

test('the next exercise opens at its top', () => withPlayground(`#lesson&steps=${commandsOf(lesson).map(encodeURIComponent)}`, async page => {
  await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
  await status(page).getByRole('link').dispatchEvent('click');
  await page.getByRole('heading', { name: challenges[0].title }).waitFor();
  assert.equal(await page.evaluate(() => scrollY), 0);
}, phone));

test('an attempt survives a look at the solution', () => withPlayground('#stale-read&steps=crash+2', async page => {
  await button(page, 'Show the solution').click();
  await button(page, 'Next step').click();
  await page.reload();
  await button(page, 'Hide the solution').click();
  assert.deepEqual(await transcript(page), ['1. crash 2']);
}));

test('an attempt survives a look at another exercise', () => withPlayground('#stale-read&steps=crash+2', async page => {
  await page.getByLabel('Exercise').selectOption('lesson');
  await page.getByRole('heading', { name: lesson.title }).waitFor();
  await page.reload();
  await page.getByLabel('Exercise').selectOption('stale-read');
  await page.getByRole('heading', { name: 'the stale read' }).waitFor();
  assert.deepEqual(await transcript(page), ['1. crash 2']);
}));

test('a command may contain a comma, and the quotes that phones insert', () => withPlayground('#stale-read', async page => {
  for (const command of ['propose 1 "a,b"', 'propose 1 “c d”']) await enter(page, command);
  await page.reload();
  await page.locator('.entries').first().waitFor();
  assert.equal((await logs(page))[0], '1@1 no-op, 2@1 a,b, 3@1 c d');
}));

test('a typo is reported without a panic, and opens the list of commands', () => withPlayground('#sandbox', async page => {
  await enter(page, 'timout 1');
  assert.doesNotMatch(await status(page).innerText(), /panic|\.rs/);
  await status(page).getByText('unknown command "timout"').waitFor();
  await page.getByText('transfer 1 to 2', { exact: true }).waitFor();
}));

test('each listed command runs', () => withPlayground('#stale-read', async page => {
  const commands = await page.locator('.commands code').allTextContents();
  assert.ok(commands.length > 10);
  for (const command of commands) {
    await enter(page, command);
    await button(page, 'Undo').and(page.locator(':not([aria-disabled])')).click();
  }
}));

test('the page shows what the rule has prevented', () => withPlayground(`#half-a-majority&rule&steps=${commandsOf(challenges[0]).map(encodeURIComponent)}`, async page => {
  await status(page).getByText(/prevented a violation of Election Safety.*term 1/).waitFor();
}));

test('on a phone, the highlighted button and the whole text are always in view', () => withPlayground('', async page => {
  const hidden = [];
  const checkText = async step => {
    const isCutOff = await status(page).evaluate(element => element.scrollHeight > element.clientHeight);
    if (isCutOff || !await status(page).evaluateAll(isAnyInView)) hidden.push(`the text of ${step}`);
  };
  for (const [index, command] of commandsOf(lesson).entries()) {
    if (!await page.locator('.suggested, .first-step').evaluateAll(isAnyInView)) hidden.push(`the button of step ${index}`);
    await checkText(`step ${index}`);
    await press(page, command);
  }
  await checkText('the conclusion');
  for (const challenge of challenges) {
    await page.evaluate(hash => { location.hash = hash; }, `#${challenge.name}&solution&steps=${commandsOf(challenge).map(encodeURIComponent)}`);
    await page.getByRole('heading', { name: challenge.title }).waitFor();
    await page.locator('.transcript').scrollIntoViewIfNeeded();
    await checkText(challenge.name);
  }
  assert.deepEqual(hidden, []);
}, phone));

test('the advice in the sandbox follows the state of the cluster', () => withPlayground('#sandbox', async page => {
  for (const [command, advice] of [
    ['timeout 1', /messages are in flight/i],
    ['deliver all until idle', /Replica 1 is the leader\. Send it a write/],
    ['propose 1 "x=1"', /messages are in flight/i],
    ['deliver all until idle', /committed/],
    ['crash 1', /no leader.*Time out/],
    ['crash 2', /majority.*Restart/],
  ]) {
    await press(page, command);
    assert.match(await status(page).innerText(), advice);
  }
}));

const states = {
  start: '#lesson',
  election: '#sandbox-5&steps=cut+5,crash+4,hang+3,timeout+1,deliver+all',
  warning: '#lost-vote&solution&steps=cut+1-3,hang+2,timeout+1,deliver+all+until+idle',
  solved: `#figure-8&steps=${commandsOf(challenges.at(-1)).map(encodeURIComponent)}`,
  snapshot: '#snapshot&steps=propose+1+"x=1",deliver+all+until+idle,compact+1+2',
};
for (const [index, [name, fragment]] of Object.entries(states).entries()) {
  test(`the state "${name}" is accessible, and fits a phone and a desktop`, () => withPlayground(fragment, async page => {
    for (const summary of await page.locator('summary').all()) await summary.dispatchEvent('click');
    for (const width of [360, 1400]) {
      await page.setViewportSize({ width, height: 900 });
      await page.waitForFunction(isDrawn);
      await picture(page, `${name}-${width}`);
      assert.deepEqual(await page.evaluate(findProblems), [], `${width} px`);
    }
    await checkAccessibility(page);
  }, { colorScheme: index % 2 ? 'dark' : 'light' }));
}
