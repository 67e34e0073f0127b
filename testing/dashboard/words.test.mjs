// Checks that both languages define the same strings.

import assert from 'node:assert/strict';
import { test } from 'node:test';

globalThis.document = {};
const { languages } = await import('../../library/dashboard/web/words.js');

const keysOf = (value, path = '') => (typeof value === 'object' ? Object.entries(value).flatMap(([key, inner]) => keysOf(inner, `${path}.${key}`)) : [`${path}: ${typeof value}`]);

test('English and Chinese have the same keys', () => {
  assert.deepEqual(keysOf(languages.en), keysOf(languages.zh));
});
