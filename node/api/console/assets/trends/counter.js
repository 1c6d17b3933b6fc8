// This module reads the increase of counters from one layer (layer.js), with INCREASE. steps.js turns the results into points.
//
// A summary has one reading for each window. It is the first or the smallest value, and belongs to the window's start.
// If the stream has neither, it is the last value, and is shifted to the window's end.

import { quoteName, quoteString } from '../api.js';
import { anyOf, rows, timeLiteral, where } from './source.js';
import { barPoints, ratePoints } from './steps.js';

/** @import {Layer} from './layer.js' */
/** @import {Point, Reading, Span, Window} from './steps.js' */

/**
 * @typedef {object} Series
 * @property {string} table
 * @property {Point[]} points
 * @property {Falls[]} falls
 * @property {Reading} [first] the oldest reading since the start of the range, in the layers that were read
 * @property {Reading} [prior] the last reading before the range
 * @property {number} [lastTime] that of the last raw reading, if none follows the range
 */
/** @typedef {{ms: number, sql: string}} Width */
/** @typedef {{range: Span, interval: Width, counter: {period?: Width, restarts: boolean}}} Request */
/** @typedef {{count: number, zeros: number, last: number}} Falls how often a counter fell, how often to 0, and when it last did */
/** @typedef {{series: Series, readings: Span, start: number, windows: Window[]}} Part of a series in a layer; start is a reading */

const dayMs = 864e5;

/**
 * Extends the series into the past. It returns the statements of the increases, and for each series that it has extended,
 * the time at which the part of this layer ends.
 *
 * @param {Layer} layer
 * @param {Series[]} series
 * @param {Request} request
 * @param {string[]} tags the statements select them, for a user who copies one
 * @returns {Promise<{statements: string[], ends: number[]}>}
 */
export async function readCounters(layer, series, request, tags) {
  const { range, counter: { period } } = request;
  const reader = new CounterReader(layer, request, tags);
  const priors = await reader.nearest('LAST', series, '<', range.from);
  const firsts = await reader.nearest('FIRST', series, '>=', range.from);
  const lasts = await reader.nearest('LAST', series, '<', range.to);
  const nexts = await reader.nearest('FIRST', series, '>=', range.to);

  /** @type {Part[]} */
  const parts = [];
  const ends = [];
  for (const s of series) {
    const [prior, first, last, next] = [priors, firsts, lasts, nexts].map((readings) => readings.get(s.table));
    const [start, end] = [prior ?? first, next ?? last];
    if (!start || !end) continue;
    const repeatsFirst = start.time === end.time && start.value === s.first?.value; // the summary of the series' first window
    if (repeatsFirst) continue;

    const later = next ? undefined : s.first ?? await reader.finalReading(s, end);
    if (later && later.value < end.value) s.falls.push({ count: 1, zeros: Number(later.value === 0), last: later.time });
    if (later && (end.value !== 0 || reader.restarts)) s.points.unshift(...await reader.pointsBetween(end, later)); // a 0 may be false

    if (layer.isBase && !next) s.lastTime = end.time;
    if (start.time < range.to) ends.push((s.first ?? later ?? end).time);
    parts.push({ series: s, readings: { from: start.time, to: end.time }, start: start.value, windows: [] });
  }

  // A summary ends where the finer layer begins, which may differ between the series.
  const statements = [];
  const endOf = (/** @type {Part} */ part) => (part.series.first ? Math.min(part.readings.to, range.to) : range.to);
  for (const [to, group] of Map.groupBy(parts, endOf)) {
    if (to > range.from) statements.push(await reader.readWindows(group, to));
  }

  for (const { series: s, readings, windows } of parts) {
    s.points.unshift(...(period ? barPoints(windows) : ratePoints(windows, range, readings)));
    s.prior = priors.get(s.table);
    s.first = firsts.get(s.table) ?? s.first;
  }
  return { statements, ends };
}

/** The statements for one layer. The times that its methods take and return include the shift. */
class CounterReader {
  #layer;
  #request;
  #tags;
  #column;
  #time;
  #shiftMs;
  /** Whether the counter restarts from 0. Those of Prometheus always do. */
  restarts;

  /**
   * @param {Layer} layer
   * @param {Request} request
   * @param {string[]} tags
   */
  constructor(layer, request, tags) {
    this.#layer = layer;
    this.#request = request;
    this.#tags = tags;
    this.#column = quoteName(layer.columns.start ?? layer.columns.last);
    this.#time = layer.source.time;
    this.#shiftMs = layer.columns.start ? 0 : layer.windowMs;
    this.restarts = request.counter.restarts || !layer.source.holdsValues;
  }

  /** @type {(operator: string, time: number) => string} */
  #at = (operator, time) => `${this.#time} ${operator} ${timeLiteral(time - this.#shiftMs)}`;

  /** @type {(column: string) => string} */
  #increaseOf = (column) => `INCREASE(${column}${this.restarts ? ', 0' : ''})`;

  /** @type {(series: Series) => string} */
  #of = ({ table }) => `tbname = ${quoteString(this.#layer.ownName(table))}`;

  /**
   * Unlike Date.parse, it keeps the fraction of a millisecond, which a rate over a few seconds would show.
   *
   * @type {(text: string) => number}
   */
  #parseTime = (text) => Date.parse(text) + Number(`0.${/\.\d{3}(\d+)/.exec(text)?.[1] ?? 0}`) + this.#shiftMs;

  /**
   * Returns the FIRST or the LAST reading on one side of a time, by table. It omits what a finer layer has supplied.
   *
   * @param {string} name
   * @param {Series[]} series
   * @param {string} operator
   * @param {number} time
   * @returns {Promise<Map<string, Reading>>}
   */
  async nearest(name, series, operator, time) {
    const layer = this.#layer;
    const older = !layer.isBase && anyOf(series.map((s) => (s.first ? `${this.#of(s)} AND ${this.#at('<', s.first.time)}` : this.#of(s))));
    const conditions = [layer.named(series.map((s) => s.table)), older, this.#at(operator, time), `${this.#column} IS NOT NULL`];
    /** @type {string[][]} */
    const found = await rows(`SELECT ${name}(${this.#column}), ${this.#time}, tbname FROM ${layer.source.from}
      ${where(conditions)} PARTITION BY tbname`, layer.signal);
    return new Map(found.map(([value, at, table]) => [layer.rawName(table), { time: this.#parseTime(at), value: Number(value) }]));
  }

  /**
   * Returns the value at the end of the last summary, if that is later than the last reading.
   *
   * @param {Series} series
   * @param {Reading} last
   * @returns {Promise<Reading | undefined>}
   */
  async finalReading(series, last) {
    const { windowMs } = this.#layer;
    if (windowMs === 0) return undefined;
    const [final] = await this.#layer.lastBefore(undefined, [series]);
    const isLater = final?.value && final.time + windowMs > last.time;
    return isLater ? { time: final.time + windowMs, value: final.value } : undefined;
  }

  /**
   * Returns the points of a step whose readings are in different tables or columns: a bar for each period, or else one rate.
   *
   * @param {Reading} earlier
   * @param {Reading} later
   * @returns {Promise<Point[]>}
   */
  async pointsBetween(earlier, later) {
    const { range, counter: { period } } = this.#request;
    const shown = { from: Math.max(earlier.time, range.from), to: Math.min(later.time, range.to) };
    if (shown.from >= shown.to) return [];

    const readings = [earlier, later].map(({ time, value }) =>
      `SELECT CAST(${timeLiteral(time)} AS TIMESTAMP) AS ts, CAST(${value} AS DOUBLE) AS reading`);
    const increase = `${this.#increaseOf('reading')} AS increase FROM (${readings.join(' UNION ALL ')})`;
    if (period) {
      const isShown = `_wend > ${timeLiteral(shown.from)} AND _wstart < ${timeLiteral(shown.to)} AND increase IS NOT NULL`;
      /** @type {[string, string, number][]} */
      const bars = await rows(`SELECT _wstart, _wend, ${increase} INTERVAL(${period.sql}) HAVING ${isShown}`, this.#layer.signal);
      return barPoints(bars.map(([start, end, gain]) => ({ time: Date.parse(start), end: Date.parse(end), increase: gain, count: 0 })));
    }

    /** @type {[number][]} */
    const steps = await rows(`SELECT ${increase} HAVING increase IS NOT NULL`, this.#layer.signal);
    const whole = { from: earlier.time, to: later.time };
    const rates = ratePoints(steps.map(([gain]) => ({ time: whole.from, end: whole.to, increase: gain, count: 0 })), whole, whole);
    return rates.map((rate) => ({ ...rate, time: shown.from, end: shown.to }));
  }

  /**
   * Sets the windows of the parts up to a time, and adds their falls to their series. It returns the statement of the windows.
   *
   * @param {Part[]} parts
   * @param {number} to
   */
  async readWindows(parts, to) {
    const statement = await this.#increaseStatement(parts, to);
    /** @type {[string, string, number | null, number, boolean, number, number, string][]} */
    const found = await rows(statement, this.#layer.signal);
    const byTable = Map.groupBy(found, (row) => this.#layer.rawName(row[7]));

    for (const part of parts) {
      const own = (byTable.get(part.series.table) ?? []).toSorted(([a], [b]) => Date.parse(a) - Date.parse(b));
      part.windows = own.flatMap(([start, end, increase, count]) => {
        const time = Date.parse(start);
        return increase === null ? [] : [{ time, end: Math.max(Date.parse(end), time + this.#shiftMs), increase, count }];
      });

      // The rows may be many, so they are read only if the windows show a fall.
      let previous = part.start;
      const hasFallen = own.filter(([, , , count]) => count > 0).some(([, , , , falls, first, last]) => {
        const isLower = Number(first) < previous;
        previous = Number(last);
        return falls || isLower;
      });
      if (hasFallen && this.#layer.source.holdsValues) await this.#readFalls(part, to);
    }
    return statement;
  }

  /**
   * @param {Part[]} parts
   * @param {number} to
   */
  async #increaseStatement(parts, to) {
    const layer = this.#layer;
    const { range, interval, counter } = this.#request;
    const column = this.#column;
    const items = `${this.#increaseOf(column)} AS increase, COUNT(${column}) AS samples,\n  ` +
      `MIN(${column}) < FIRST(${column}) OR MAX(${column}) > LAST(${column}) AS falls,\n` +
      `  FIRST(${column}) AS earliest, LAST(${column}) AS latest`;

    const needsNames = await layer.needsNames();
    const tables = needsNames && layer.named(parts.map(({ series }) => series.table));
    const conditions = where(`${this.#at('>=', range.from)} AND ${this.#at('<', to)}`, layer.filtered(), tables);
    const { sql: width } = counter.period ?? interval;
    if (this.#shiftMs === 0) {
      const keys = layer.keys(this.#tags);
      return `SELECT _wstart AS time, _wend, ${items},\n  ${keys}\n` +
        `FROM ${layer.source.from}\n${conditions}\nPARTITION BY ${keys} INTERVAL(${width})`;
    }

    const shift = this.#shiftMs % dayMs === 0 ? `${this.#shiftMs / dayMs}d` : `${this.#shiftMs}a`;
    return 'SELECT _wstart AS time, _wend, SUM(increase) AS increase, SUM(samples) AS samples,\n' +
      '  MIN(latest) < FIRST(latest) OR MAX(latest) > LAST(latest), FIRST(latest), LAST(latest), _table\n' +
      `FROM (SELECT _wend AS ts, ${items}, tbname AS _table\n` +
      `FROM ${layer.source.from}\n${conditions}\nPARTITION BY tbname INTERVAL(${shift}))\nPARTITION BY _table INTERVAL(${width})`;
  }

  /**
   * Counts the falls of a part for the notice below the chart. They have no effect on its points.
   *
   * @param {Part} part
   * @param {number} to
   */
  async #readFalls({ series, readings }, to) {
    const reading = `CAST(${this.#column} AS DOUBLE)`;
    const conditions = where(this.#of(series), this.#at('>=', readings.from), this.#at('<', to), `${this.#column} IS NOT NULL`);
    /** @type {[number, number, string][]} */
    const [[count, zeros, last] = [0, 0, '']] = await rows(`SELECT COUNT(*), SUM(IF(_reading = 0, 1, 0)), LAST(ts) FROM (
      SELECT ${this.#time} AS ts, ${reading} AS _reading, DIFF(${reading}) AS _change FROM ${this.#layer.source.from} ${conditions})
      WHERE _change < 0`, this.#layer.signal);
    if (count > 0) series.falls.push({ count, zeros, last: this.#parseTime(last) });
  }
}
