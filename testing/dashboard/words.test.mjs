// Checks that both languages define the same strings.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { levels, problemsOf } from '../../library/dashboard/web/health.js';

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

/** Returns the names of the variants of an enum that the server sends. */
function variantsOf(name) {
  const source = readFileSync(new URL('../../library/dashboard/src/frame.rs', import.meta.url), 'utf8');
  const [, body] = source.match(new RegExp(`pub enum ${name} {([^}]*)}`));
  return [...body.matchAll(/^ {4}(\w)(\w*),$/gm)].map(([, first, rest]) => first.toLowerCase() + rest);
}

test('every verdict has a severity and a sentence', () => {
  assert.deepEqual(Object.keys(levels), variantsOf('Verdict'));
  const health = { leader: '1', all: 3, up: 2, down: 1, needed: 2, members: 3, unreported: 1 };
  for (const verdict of Object.keys(levels)) {
    assert.match(languages.en[verdict](health), /\.$/);
    assert.match(languages.zh[verdict](health), /。$/);
  }
});

test('every fault is listed, and has a sentence', () => {
  for (const variant of variantsOf('Fault')) {
    const kind = variant.replace(/[A-Z]/g, letter => `-${letter.toLowerCase()}`);
    const leader = { id: '1', name: '1', role: 'voter', state: 'leader', condition: 'runs', faults: [kind] };
    assert.deepEqual(problemsOf({ replicas: [leader] }).map(problem => problem.kind), [kind]);
    assert.match(languages.en.problem[kind]('1'), /^Replica 1/);
  }
});
