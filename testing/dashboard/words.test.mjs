// Checks that both languages define the same strings.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { healthOf, levels } from '../../library/dashboard/web/health.js';

globalThis.document = {};
const { languages } = await import('../../library/dashboard/web/words.js');

const keysOf = (value, path = '') => (typeof value === 'object' ? Object.entries(value).flatMap(([key, inner]) => keysOf(inner, `${path}.${key}`)) : [`${path}: ${typeof value}`]);

test('English and Chinese have the same keys', () => {
  assert.deepEqual(keysOf(languages.en), keysOf(languages.zh));
});

test('every verdict has a sentence', () => {
  const health = { ...healthOf({ replicas: [] }), leader: '1' };
  for (const verdict of Object.keys(levels)) assert.match(languages.en[verdict](health), /\.$/);
});
