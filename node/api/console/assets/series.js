// This module divides the rows of a statement into the series of a chart. It does no I/O.

import { asText } from './json.js';

/** @typedef {{name: string, index: number, type: string, isTime: boolean, isNumber: boolean, isTag?: boolean}} Column */
/** @typedef {{label: string, times: number[], values: (number | null)[], texts: Map<number, string>}} Series */

const minRunRows = 3; // the rows of devices alternate more quickly

/**
 * Returns the times at which each group must be interrupted, because a run of another group begins. There are none unless
 * the groups take turns in long runs, as the values of a state do. Without tbname, nothing else tells a state from a device.
 *
 * @param {number[][]} groups the times of each
 * @returns {number[][]}
 */
function interruptions(groups) {
  const rows = groups.flatMap((times, group) => times.map((time) => ({ time, group }))).sort((a, b) => a.time - b.time);
  const starts = [...rows.keys()].filter((i) => rows[i].group !== rows[i - 1]?.group);
  const longRuns = starts.filter((start, i) => (starts[i + 1] ?? rows.length) - start >= minRunRows);
  const sharesTime = starts.some((i) => rows[i].time === rows[i - 1]?.time);

  const result = groups.map(() => /** @type {number[]} */ ([]));
  if (sharesTime || 2 * longRuns.length <= starts.length) return result;
  const lastTimes = new Map(rows.map(({ group, time }) => [group, time]));
  for (const i of starts.slice(1)) {
    const { group, time } = rows[i - 1];
    if (time !== lastTimes.get(group)) result[group].push(rows[i].time);
  }
  return result;
}

/**
 * Returns the numeric columns that name a device. They are the tags. An alias or a view hides a tag, so an integer counts too if
 * it alone tells apart the rows that share a time, and each of its values recurs. At least one number remains to be drawn.
 *
 * @param {Column[]} columns
 * @param {unknown[][]} rows
 * @returns {Column[]}
 */
function numericKeys(columns, rows) {
  const distinct = (/** @type {Column[]} */ keys) => new Set(rows.map((row) => keys.map((c) => asText(row[c.index])).join('\n'))).size;
  const numbers = columns.filter((c) => c.isNumber);
  const keys = numbers.filter((c) => c.isTag);
  const known = [...keys, ...columns.filter((c) => !c.isNumber)];
  if (distinct(known) < rows.length) {
    const namesDevice = (/** @type {Column} */ c) => 2 * distinct([c]) <= rows.length && distinct([...known, c]) === rows.length;
    const hidden = numbers.filter((c) => c.type.includes('INT') && namesDevice(c)).sort((a, b) => distinct([a]) - distinct([b]));
    keys.push(...hidden.slice(0, 1));
  }
  return keys.length < numbers.length ? keys : [];
}

/**
 * Returns up to limit series: one for each numeric column and each combination of the columns that name a device.
 * Its times are in no order, and a null value is a gap.
 * texts has the exact values by time, because a number cannot hold a large integer or a DECIMAL.
 * hasDuplicates means that a series has several rows with one time.
 *
 * @param {Column[]} columns one of them is a time
 * @param {unknown[][]} allRows
 * @param {number} limit
 * @returns {{series: Series[], total: number, hasDuplicates: boolean}}
 */
export function seriesOf(columns, allRows, limit) {
  const time = columns.findIndex((c) => c.isTime);
  const rows = allRows.filter((row) => row[time] !== null);
  const timeOf = (/** @type {unknown[]} */ row) => Date.parse(String(row[time]));
  const keyOf = (/** @type {unknown[]} */ row, /** @type {Column} */ c) => (c.isNumber ? `${c.name}=` : '') + asText(row[c.index]);
  const groupBy = (/** @type {Column[]} */ keys) => [...Map.groupBy(rows, (row) => keys.map((c) => keyOf(row, c)).join(' '))];
  const distinctTimes = (/** @type {[string, unknown[][]][]} */ groups) =>
    groups.reduce((sum, [, group]) => sum + new Set(group.map((row) => row[time])).size, 0);

  // A state that changes over time must not split a line, or each half would be drawn across the other's time. A boolean is
  // taken for a state, and so is a text that changes within a table, unless it tells apart rows that have the same time.
  const deviceNumbers = numericKeys(columns, rows);
  const candidates = columns.filter((c) => deviceNumbers.includes(c) || (!c.isTime && !c.isNumber));
  const table = candidates.filter((c) => c.name === 'tbname');
  const tableCount = groupBy(table).length;
  const isState = (/** @type {Column} */ c) =>
    !c.isTag && (table.length > 0 ? groupBy([...table, c]).length > tableCount : c.type === 'BOOL');
  const [byDevice, byAll] = [candidates.filter((c) => !isState(c)), candidates].map(groupBy);
  const groups = distinctTimes(byDevice) < distinctTimes(byAll) ? byAll : byDevice;

  const gapsOf = table.length > 0 ? [] : interruptions(groups.map(([, group]) => group.map(timeOf)));
  const numbers = columns.filter((c) => c.isNumber && !deviceNumbers.includes(c));
  const all = groups.flatMap(([key, group], i) => numbers.map((column) => ({ key, group, gaps: gapsOf[i] ?? [], column })));
  const series = all.slice(0, limit).map(({ key, group, gaps, column: { name, index } }) => ({
    label: `${key} ${name}`,
    times: [...group.map(timeOf), ...gaps],
    values: [...group.map((row) => (row[index] === null ? null : Number(row[index]))), ...gaps.map(() => null)],
    texts: new Map(group.map((row) => [timeOf(row), String(row[index])])),
  }));
  return { series, total: all.length, hasDuplicates: series.some(({ texts }, i) => texts.size < all[i].group.length) };
}
