import assert from 'node:assert/strict';
import test from 'node:test';

import { asResult } from '../../../node/api/console/assets/trends/export.js';
import { parseLocalTime } from '../../../node/api/console/assets/trends/localtime.js';
import { clearingProblem, clearingProblems, freeName } from '../../../node/api/console/assets/trends/rule.js';
import { barPoints, mergeBars, ratePoints } from '../../../node/api/console/assets/trends/steps.js';
import { exceedsLimits, parseView } from '../../../node/api/console/assets/trends/view.js';

process.env.TZ = 'Europe/Berlin';

test('a rate counts only the time between the readings', () => {
  const windows = [5, 11, 6].map((increase, i) => ({ time: i * 10000, end: (i + 1) * 10000, increase, count: 1 }));
  const points = ratePoints(windows, { from: 0, to: 30000 }, { from: 5000, to: 23000 });
  assert.deepEqual(points.map(({ time, end, mean }) => [time, end, mean]), [[5000, 10000, 1], [10000, 20000, 1.1], [20000, 23000, 2]]);
});

test('the bars of two layers add up', () => {
  const bars = barPoints([20, 20, 10].map((increase, i) => ({ time: 10 * (i + 1), end: 10 * (i + 2), increase, count: 0 })));
  const merged = mergeBars([...bars, { time: 30, end: 40, mean: 7, count: 1 }]);
  assert.deepEqual(merged.map(({ time, mean }) => [time, mean]), [[10, 20], [20, 20], [30, 17]]);
});

test('the file of a text begins with the state that is held', () => {
  const rows = (line) => asResult({ lines: [{ table: 't', ...line }], tags: [], range: { from: 1000 } }, 'text').data
    .map(([time, state]) => [Date.parse(time), state]);
  const changeAt = (time, window) => ({ held: 'auto', first: { time }, points: [{ time: window, last: 'fault' }] });
  assert.deepEqual(rows({ held: 'auto', points: [] }), [[1000, 'auto']]);
  assert.deepEqual(rows(changeAt(5500, 5000)), [[1000, 'auto'], [5000, 'fault']]);
  assert.deepEqual(rows(changeAt(1500, 0)), [[1000, 'auto'], [1500, 'fault']]);
  assert.deepEqual(rows(changeAt(1000, 1000)), [[1000, 'fault']]);
});

test('a time in the repeated hour stays on its side of the change', () => {
  for (const [text, shown, want] of [
    ['2025-10-26T02:30', '2025-10-26T00:30:00.250Z', '2025-10-26T00:30:00.250Z'],
    ['2025-10-26T02:30', '2025-10-26T01:30:00.250Z', '2025-10-26T01:30:00.250Z'],
    ['2025-10-26T02:10', '2025-10-26T01:30:00.000Z', '2025-10-26T01:10:00.000Z'],
    ['2025-10-26T01:10', '2025-10-26T01:30:00.000Z', '2025-10-25T23:10:00.000Z'],
    ['2025-10-26T02:10', '2025-12-01T00:00:00.000Z', '2025-10-26T00:10:00.000Z'],
    ['2025-03-30T01:30', '2025-03-30T05:00:00.000Z', '2025-03-30T00:30:00.000Z'],
  ]) assert.equal(new Date(parseLocalTime(text, Date.parse(shown))).toISOString(), want, `${text} after ${shown}`);
  assert.ok(Number.isNaN(parseLocalTime('', 0)));
});

test('a proposed name is free and not too long', () => {
  assert.equal(freeName(['Boilers', 'temp', 'no. 2'], []), 'boilers_temp_no_2');
  assert.equal(freeName(['a', 'b'], ['a_b', 'a_b_2']), 'a_b_3');
  assert.equal(freeName(['x'.repeat(70)], ['x'.repeat(64)]), `${'x'.repeat(62)}_2`);
});

test('an alarm clears on the safe side of its limit', () => {
  const isRefused = (side) => [70, 80, 90, NaN].map((until) => clearingProblem(side, 80, until) !== '');
  assert.deepEqual(isRefused('>'), [false, false, true, false]);
  assert.deepEqual(isRefused('<'), [true, false, false, false]);
});

test('a changed rule clears on the safe side too', () => {
  const refused = (numbers) => clearingProblems(Object.entries(numbers).map(([label, value]) => ({ label, value }))).map(Boolean);
  assert.deepEqual(refused({ 'heat > ': 80, 'FOR ': NaN, 'UNTIL heat < ': 85 }), [false, false, true]);
  assert.deepEqual(refused({ '`a b` <= ': 2, 'UNTIL `a b` >= ': 1 }), [false, true]);
  assert.deepEqual(refused({ 'heat > ': 80, 'UNTIL heat < ': 75 }), [false, false]);
  assert.deepEqual(refused({ 'heat > ': 80, 'UNTIL flow < ': 85 }), [false, false]);
  assert.deepEqual(refused({ 'heat > ': 80, 'heat < ': 90, 'UNTIL heat < ': 85 }), [false, false, false]);
});

test('a fixed range is never live', () => {
  assert.equal(parseView('#trends?from=2026-01-01&to=2026-01-02&live=1').live, false);
  assert.equal(parseView('#trends?last=5m&live=1').live, true);
});

test('a link with too many fields is noticed', () => {
  const link = (fields) => `#trends?db=d&table=t&tag.k=1&tag.k=1${Array.from({ length: fields }, (_, i) => `&field=f${i}`).join('')}`;
  assert.deepEqual([8, 9].map((fields) => exceedsLimits(link(fields))), [false, true]);
});
