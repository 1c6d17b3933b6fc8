import assert from 'node:assert/strict';
import test from 'node:test';

import { seriesOf } from '../../../node/api/console/assets/series.js';

/** Charts rows of a second, a number and the other columns, whose types are given by name. */
function chart(types, rows) {
  const columns = Object.entries({ ts: 'TIMESTAMP', v: 'BIGINT', ...types })
    .map(([name, type], index) => ({ name, type, index, isTime: index === 0, isNumber: index === 1 }));
  return seriesOf(columns, rows.map(([second, ...rest]) => [new Date(1000 * second).toISOString(), ...rest]), 12);
}

const labels = (types, rows) => chart(types, rows).series.map(({ label }) => label.trim());

test('a state does not split a line', () => {
  assert.deepEqual(labels({ on: 'BOOL' }, [[1, 5, true], [2, 6, false], [3, 7, true]]), ['v']);
  assert.deepEqual(labels({ tbname: 'VARCHAR', mode: 'VARCHAR' }, [[1, 5, 'a', 'run'], [2, 6, 'a', 'idle'], [2, 7, 'b', 'run']]),
    ['a v', 'b v']);
});

test('a column that names a device splits it', () => {
  assert.deepEqual(labels({ spare: 'BOOL' }, [[1, 5, true], [1, 6, false]]), ['true v', 'false v']);
  assert.deepEqual(labels({ site: 'VARCHAR' }, [[1, 5, 'north'], [2, 6, 'south']]), ['north v', 'south v']);
});

test('a text that takes turns is not drawn across the time of the other', () => {
  const gaps = (texts) => chart({ mode: 'VARCHAR' }, [...texts].map((text, second) => [second, 5, text])).series
    .map(({ times, values }) => times.filter((_time, i) => values[i] === null));
  assert.deepEqual(gaps('aaaabbbaaacbbb'), [[4000], [7000], []]);
  assert.deepEqual(gaps('abababab'), [[], []], 'devices');
  assert.deepEqual(gaps('aaaabaaaab'), [[], []], 'a fast and a slow device');
});

test('a large integer keeps its digits', () => {
  assert.equal(chart({}, [[1, '9007199254740993']]).series[0].texts.get(1000), '9007199254740993');
});

test('rows with one time are reported', () => {
  assert.equal(chart({}, [[1, 5], [1, 6]]).hasDuplicates, true);
  assert.equal(chart({}, [[1, 5], [2, 6]]).hasDuplicates, false);
});

test('an integer that names a device splits the lines', () => {
  const labelsOf = (isTag, rows) => seriesOf([
    { name: 'ts', type: 'TIMESTAMP', index: 0, isTime: true },
    { name: 'v', type: 'INT', index: 1, isNumber: true },
    { name: 'n', type: 'INT', index: 2, isNumber: true, isTag },
  ], rows.map(([second, ...rest]) => [new Date(1000 * second).toISOString(), ...rest]), 12).series.map(({ label }) => label.trim());

  assert.deepEqual(labelsOf(true, [[1, 5, 1], [2, 6, 2]]), ['n=1 v', 'n=2 v'], 'a tag');
  assert.deepEqual(labelsOf(false, [[1, 5, 1], [1, 6, 2], [2, 7, 1], [2, 8, 2]]), ['n=1 v', 'n=2 v'], 'a tag with an alias');
  assert.deepEqual(labelsOf(false, [[1, 5, 1], [2, 6, 1], [3, 7, 2], [4, 8, 2]]), ['v', 'n'], 'a field');
  assert.deepEqual(labelsOf(false, [[1, 5, 1], [1, 6, 2], [2, 7, 3], [2, 8, 4]]), ['v', 'n'], 'a field of two devices');
});
