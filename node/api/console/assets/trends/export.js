// This module turns a chart into the rows of its CSV file. It does no I/O.

/** @import {Result} from '../csv.js' */

/** @typedef {number | string} Value */
/** @typedef {{mean: Value, min: Value, max: Value, last: Value, count: number}} Figures */
/** @typedef {Figures & {time: number, exactLast?: string, standIns?: string[]}} Point see segments.js */
/** @typedef {{table: string, tags: Map<string, string>, points: Point[], first?: {time: number}, held?: Value}} Line */

/**
 * Formats a time as RFC 3339 in the zone of the browser.
 *
 * @param {number} time
 */
function timestamp(time) {
  const offsetMs = -60000 * new Date(time).getTimezoneOffset();
  const offset = (offsetMs < 0 ? '-' : '+') + new Date(Math.abs(offsetMs)).toISOString().slice(11, 16);
  return new Date(time + offsetMs).toISOString().replace('Z', offset);
}

/**
 * Returns the points of a line. They begin with the value that is held at the start of the range, unless a point includes it.
 *
 * @param {Line} line
 * @param {number} from
 * @param {boolean} isText a point of a text has only its last value
 * @returns {Point[]}
 */
function pointsOf({ points, first, held }, from, isText) {
  const [head, ...rest] = points;
  const isIncluded = isText ? first && first.time <= from : head && head.time <= from;
  if (held === undefined || isIncluded) return points;

  const start = { time: from, mean: held, min: held, max: held, last: held, count: 0 };
  return first && head?.time <= from ? [start, { ...head, time: first.time }, ...rest] : [start, ...points];
}

/**
 * Returns a cell. An integer beyond 2^53 was rounded, so it gets only the digits that are right.
 *
 * @param {Point} point
 * @param {keyof Figures} key
 */
function cell(point, key) {
  const value = point[key];
  if (typeof value === 'number' && point.standIns?.includes(key)) return null;
  if (typeof value !== 'number' || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
  return key === 'last' && point.exactLast ? point.exactLast : value.toExponential(14);
}

/**
 * Returns the points of a chart in the form of a REST response.
 *
 * @param {{lines: Line[], tags: string[], range: {from: number}, counter?: {period?: object}}} chart
 * @param {string} kind of the field
 * @returns {Result}
 */
export function asResult({ lines, tags, range, counter }, kind) {
  /** @type {[keyof Figures, string][]} */
  let columns = [['mean', 'mean'], ['min', 'minimum'], ['max', 'maximum'], ['count', 'samples'], ['last', 'latest']];
  if (kind === 'text') columns = [['last', 'latest']];
  if (counter) columns = counter.period ? [['mean', 'increase']] : [['mean', 'mean'], ['count', 'samples']];

  /** @type {(type: string) => (name: string) => [string, string]} */
  const typed = (type) => (name) => [name, type];
  const valueColumns = columns.map(([, name]) => name).map(typed(kind === 'text' ? 'VARCHAR' : 'DOUBLE'));
  return {
    column_meta: [['time', 'TIMESTAMP'], ...valueColumns, ...['tbname', ...tags].map(typed('VARCHAR'))],
    data: lines.flatMap((line) => pointsOf(line, range.from, kind === 'text').map((point) => [
      timestamp(point.time), ...columns.map(([key]) => cell(point, key)), line.table, ...tags.map((name) => line.tags.get(name) ?? null),
    ])),
  };
}
