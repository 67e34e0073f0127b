// Checks that both languages define the same strings.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { healthOf, levels } from '../../library/dashboard/web/health.js';

globalThis.document = {};
const { languages } = await import('../../library/dashboard/web/words.js');

/** Returns the path and the type of each leaf of a nested object. */
function keysOf(value, path = '') {
  if (typeof value !== 'object') return [`${path}: ${typeof value}`];
  return Object.entries(value).flatMap(([key, inner]) => keysOf(inner, `${path}.${key}`));
}

test('English and Chinese have the same keys', () => {
  assert.deepEqual(keysOf(languages.en), keysOf(languages.zh));
});

test('every verdict has a sentence', () => {
  const health = { ...healthOf({ replicas: [] }), leader: '1' };
  for (const verdict of Object.keys(levels)) {
    assert.match(languages.en[verdict](health), /\.$/);
    assert.match(languages.zh[verdict](health), /。$/);
  }
});

test('a fault of a state machine is shown, and the cluster is not called healthy', () => {
  for (const kind of ['mismatch', 'outvoted', 'diverged', 'apply-paused', 'snapshot-failing']) {
    const leader = { id: '1', name: '1', part: 'voter', state: 'leader', condition: 'runs', faults: [kind] };
    for (const others of [[], [{ id: '2', part: 'voter', condition: 'unknown' }]]) {
      const { verdict, problems } = healthOf({ replicas: [leader, ...others] });
      assert.equal(levels[verdict], 'warn');
      assert.deepEqual(problems.map(problem => problem.kind), [kind]);
    }
    assert.match(languages.en.problem[kind]('1'), /^Replica 1/);
  }
});
