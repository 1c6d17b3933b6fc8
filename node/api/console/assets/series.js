// This module divides the rows of a statement into the series of a chart. It does no I/O.

/** @typedef {{name: string, index: number, type: string, isTime: boolean, isNumber: boolean}} Column */
/** @typedef {{label: string, times: number[], values: (number | null)[], texts: Map<number, string>}} Series */

/** @param {unknown} value */
export const asText = (value) => (typeof value === 'object' ? JSON.stringify(value) : String(value));

/**
 * Returns up to limit series: one for each numeric column and each combination of the columns that name a device.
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
  const groupBy = (/** @type {Column[]} */ keys) => [...Map.groupBy(rows, (row) => keys.map((c) => asText(row[c.index])).join(' '))];
  const distinctTimes = (/** @type {[string, unknown[][]][]} */ groups) =>
    groups.reduce((sum, [, group]) => sum + new Set(group.map((row) => row[time])).size, 0);

  // A state that changes over time must not split a line, or each half would be drawn across the other's time. A boolean is
  // taken for a state, and so is a text that changes within a table, unless it tells apart rows that have the same time.
  const candidates = columns.filter((c) => !c.isTime && !c.isNumber);
  const table = candidates.filter((c) => c.name === 'tbname');
  const tableCount = groupBy(table).length;
  const isState = (/** @type {Column} */ c) => (table.length > 0 ? groupBy([...table, c]).length > tableCount : c.type === 'BOOL');
  const [byDevice, byAll] = [candidates.filter((c) => !isState(c)), candidates].map(groupBy);
  const groups = distinctTimes(byDevice) < distinctTimes(byAll) ? byAll : byDevice;

  const all = groups.flatMap(([key, group]) => columns.filter((c) => c.isNumber).map((column) => ({ key, group, column })));
  const series = all.slice(0, limit).map(({ key, group, column: { name, index } }) => ({
    label: `${key} ${name}`,
    times: group.map(timeOf),
    values: group.map((row) => (row[index] === null ? null : Number(row[index]))),
    texts: new Map(group.map((row) => [timeOf(row), String(row[index])])),
  }));
  return { series, total: all.length, hasDuplicates: series.some(({ times, texts }) => texts.size < times.length) };
}
