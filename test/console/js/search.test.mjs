import assert from 'node:assert/strict';
import test from 'node:test';

import { isExactMatch } from '../../../node/api/console/assets/search.js';

test('an exact match has the words that name a device in full', () => {
  const names = ['plant', 'Probes', 'temperature', 'sensor=3', '3'];
  for (const search of ['sensor=3', 'temp 3', 'probes temperature']) assert.ok(isExactMatch(search.split(' '), names), search);
  for (const search of ['sensor=30', 'sensor=', 'temp']) assert.ok(!isExactMatch(search.split(' '), names), search);
});
