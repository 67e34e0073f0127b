// Runs the exercises on the WebAssembly module, without a browser.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { Core } from '../../../playground/web/core.js';
import { exercises } from '../../../playground/web/exercises/index.js';
import { Session } from '../../../playground/web/session.js';

const read = path => readFileSync(new URL(`../../../${path}`, import.meta.url));
const core = new Core(new WebAssembly.Module(read('target/playground/core.wasm')));

/** Returns a session after the exercise's script. */
function play(fragment) {
  const session = new Session(core, fragment);
  for (const { command } of session.script) {
    session.perform(command);
    assert.equal(session.failure, null);
  }
  return session;
}

const logs = ({ cluster }) => cluster.replicas.map(({ entries }) => entries.map(({ content }) => content).join(' '));
const leaders = ({ cluster }) => cluster.replicas.filter(({ state }) => state === 'leader').map(({ id }) => id);

for (const { name, goal } of exercises.filter(({ mutant }) => mutant)) {
  test(`${name} violates nothing with its rule on`, () => assert.deepEqual(play(`#${name}&rule`).cluster.violations, []));
  if (!goal) continue;
  test(`${name} is solved by the last step of its solution, and not before`, () => {
    const session = play(`#${name}`);
    assert.ok(session.violation);
    session.seek(session.steps.length - 1);
    assert.equal(session.violation, undefined);
  });
}

test('the examples end as their conclusions say', () => {
  assert.deepEqual(logs(play('#log-repair')), Array(3).fill('no-op no-op x=3 no-op'));
  assert.deepEqual(play('#snapshot').cluster.replicas.map(({ snapshot, log }) => [snapshot, log.written]), [[3, 4], [0, 4], [3, 4]]);
  assert.equal(logs(play('#joint-consensus'))[3], 'no-op config no-op joint config');
  assert.equal(play('#membership-bug').violation.property, 'Leader Completeness');
  assert.deepEqual([leaders(play('#pre-vote')), leaders(play('#pre-vote&rule'))], [[], [1]]);
});

test('a read that misses only a no-op is not stale', () => {
  assert.equal(new Session(core, '#stale-read&steps=cut+1,timeout+2,deliver+all+until+idle,read+1+r1').violation, undefined);
});

test('the tour links to every challenge and example, and to no unknown exercise', () => {
  const chapters = String(read('docs/SUMMARY.md')).match(/tutorials\/tour\/[\w-]+\.md/g);
  const text = chapters.map(chapter => read(`docs/${chapter}`)).join('');
  const linked = new Set([...text.matchAll(/localhost:8740\/#([\w-]+)/g)].map(([, name]) => name));
  assert.deepEqual(linked, new Set(exercises.map(({ name }) => name).filter(name => name !== 'sandbox-5')));
});

test('an invalid step in the URL is discarded with the steps after it', () => {
  const session = new Session(core, '#sandbox&steps=timeout+1,explode,crash+1');
  assert.deepEqual(session.steps, ['timeout 1']);
  assert.match(session.failure.reason, /unknown command "explode"/);
});

test('a command is never run in part', () => {
  for (const [command, reason] of [
    ['crash 1 2', /unexpected argument "2"/],
    ['transfer 1 2', /unexpected argument "2"/],
    ['cut 1 2', /unexpected argument "2"/],
    ['propose 1 "a", crash 1', /unexpected argument ","/],
    ['propose 1 "a', /quote/],
    ['propose 9 "a"', /no replica 9/],
    ['cut 9', /no replica 9/],
  ]) {
    const session = new Session(core, '#stale-read');
    session.perform(command);
    assert.deepEqual(session.steps, [], command);
    assert.match(session.failure.reason, reason);
  }
});

/** Returns the lesson after its first `count` steps. */
function lessonAt(count) {
  const session = new Session(core, '#lesson');
  for (const { command } of session.script.slice(0, count)) session.perform(command);
  return session;
}

test('the lesson continues whichever button delivers its messages', () => {
  const { script } = lessonAt(0);
  const expected = logs(play('#lesson'));
  const single = ({ cluster: { messages } }) => messages.map(({ from, to, number }) => `deliver ${from}->${to} ${number}`);
  for (const [index, { command }] of script.entries()) {
    if (!command.startsWith('deliver')) continue;
    for (const other of ['deliver all', 'deliver all until idle', ...single(lessonAt(index))]) {
      const session = lessonAt(index);
      session.perform(other);
      while (session.next) session.perform(session.next.command);
      assert.deepEqual(logs(session), expected, `${other} instead of step ${index + 1}`);
    }
  }
});

test('the lesson continues after other steps with the same effect, but not after a lost message', () => {
  const session = new Session(core, '#lesson&steps=cut+1,heal,timeout+1,deliver+1->3+1,deliver+1->2+1');
  assert.equal(session.next?.text, session.script[2].text);
  session.perform('drop 2->1 1', 'drop 3->1 1');
  assert.equal(session.next, undefined);
});

test('random buttons violate nothing in the sandbox', () => {
  let seed = 1;
  const pick = items => items[Math.floor((seed = (seed * 48271) % 2147483647) / 7) % items.length];
  let committed = 0;
  for (let run = 0; run < 20; run += 1) {
    const session = new Session(core, pick(['#sandbox', '#sandbox-5']));
    for (let step = 0; step < 60; step += 1) {
      const { id, state, isDiskHung } = pick(session.cluster.replicas);
      const { from, to, number } = pick(session.cluster.messages) ?? { from: 1, to: 2, number: 1 };
      const [message, timer] = [`${from}->${to} ${number}`, `${state === 'leader' ? 'heartbeat' : 'timeout'} ${id}`];
      const fault = pick([`cut ${id}`, 'heal', `crash ${id}`, `${isDiskHung ? 'unhang' : 'hang'} ${id}`]);
      const own = state ? [timer, timer, `propose ${id} "x=${step}"`, `read ${id} r${step}`, fault] : [`restart ${id}`];
      session.perform(pick([...own, `deliver ${message}`, `deliver ${message} kept`, `drop ${message}`, 'deliver all', 'deliver all until idle']));
      assert.deepEqual([session.failure, session.cluster.violations], [null, []], session.fragment);
    }
    committed += Math.max(...session.cluster.replicas.map(({ log }) => log.committed));
  }
  assert.ok(committed > 20, `only ${committed} entries were committed`);
});
