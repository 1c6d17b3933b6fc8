// This module reads the increase of counters from one layer (layer.js), with INCREASE. steps.js turns the results into points.
//
// A summary has one reading for each window. It is the first or the smallest value, and belongs to the window's start.
// If the stream has neither, it is the last value, and is shifted to the window's end.

import { quoteName, quoteString } from '../api.js';
import { anyOf, rows, timeLiteral, where } from './source.js';
import { barPoints, bridge, findFalls, ratePoints } from './steps.js';

/** @import {Layer} from './layer.js' */
/** @import {Period, Point, Rates, Reading, Span, Window} from './steps.js' */

/**
 * @typedef {object} Series
 * @property {string} table
 * @property {Point[]} points
 * @property {Span[]} falls
 * @property {Reading} [first] the oldest reading since the start of the range, in the layers that were read
 * @property {Reading} [prior] the last reading before the range
 * @property {number} [lastTime] that of the last raw reading, if none follows the range
 */
/** @typedef {{ms: number, sql: string}} Width */
/** @typedef {{range: Span, interval: Width, counter: {period?: Width & Period}}} Request */
/** @typedef {{series: Series, readings: Span, windows: Window[], falls: Span[], zeros: string[]}} Part what a layer has of a series */

const maxFalls = 1000; // of a series; it is then no counter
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
    if (later && later.value < end.value) s.falls.push({ from: end.time, to: later.time });
    else if (later) s.points.unshift(...bridge(end, later, range, period));

    if (layer.isBase && !next) s.lastTime = end.time;
    if (start.time < range.to) ends.push((s.first ?? later ?? end).time);
    parts.push({ series: s, readings: { from: start.time, to: end.time }, windows: [], falls: [], zeros: [] });
  }

  // A summary ends where the finer layer begins, which may differ between the series.
  const statements = [];
  const endOf = (/** @type {Part} */ part) => (part.series.first ? Math.min(part.readings.to, range.to) : range.to);
  for (const [to, group] of Map.groupBy(parts, endOf)) {
    if (to > range.from) statements.push(await reader.readWindows(group, to));
  }

  for (const part of parts) {
    const { series: s, readings, windows, falls } = part;
    const rates = period || windows.length === 0 ? [] : await reader.rates(part);
    s.points.unshift(...(period ? barPoints(windows) : ratePoints(windows, { range, readings, falls, rates })));
    s.falls.push(...falls);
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
  #isMeter; // it may send a false 0. A counter of Prometheus does not, and always restarts from 0.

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
    this.#isMeter = layer.source.holdsValues;
  }

  /** @type {(operator: string, time: number) => string} */
  #at = (operator, time) => `${this.#time} ${operator} ${timeLiteral(time - this.#shiftMs)}`;

  /** @type {(series: Series) => string} */
  #of = ({ table }) => `tbname = ${quoteString(this.#layer.ownName(table))}`;

  /** @type {(text: string) => number} */
  #parseTime = (text) => Date.parse(text) + this.#shiftMs;

  /**
   * Returns the condition that a row has a reading. The zeros of the parts' resets are readings.
   *
   * @param {Part[]} parts
   * @returns {string}
   */
  #isReading(parts = []) {
    if (!this.#isMeter) return `${this.#column} IS NOT NULL`;
    const resets = parts.filter(({ zeros }) => zeros.length > 0)
      .map(({ series, zeros }) => `${this.#of(series)} AND ${this.#time} IN (${[...new Set(zeros)].map(quoteString).join(', ')})`);
    return anyOf([`${this.#column} <> 0`, ...resets]);
  }

  /** @type {(part: Part) => string[]} */
  #rowsOf = ({ series, readings }) => [this.#of(series), this.#at('>=', readings.from), this.#at('<', readings.to + 1)];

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
    const conditions = [layer.named(series.map((s) => s.table)), older, this.#at(operator, time), this.#isReading()];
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
   * Sets the windows, the falls and the zeros of the parts, up to a time. It returns the statement of the windows.
   *
   * @param {Part[]} parts
   * @param {number} to
   */
  async readWindows(parts, to) {
    const read = async () => {
      const statement = await this.#increaseStatement(parts, to);
      /** @type {[string, string, number | null, number | null, number, string][]} */
      const found = await rows(statement, this.#layer.signal);
      return { statement, byTable: Map.groupBy(found, (row) => this.#layer.rawName(row[5])) };
    };
    let result = await read();

    // Only a series that has fallen is read row by row.
    for (const part of parts) {
      if (result.byTable.get(part.series.table)?.some(([, , , decrease]) => decrease)) await this.#readFalls(part);
    }
    if (parts.some(({ zeros }) => zeros.length > 0)) result = await read();

    for (const part of parts) {
      const found = result.byTable.get(part.series.table) ?? [];
      part.windows = found.flatMap(([start, end, increase, , count]) => {
        const time = Date.parse(start);
        return increase === null ? [] : [{ time, end: Math.max(Date.parse(end), time + this.#shiftMs), increase, count }];
      }).sort((a, b) => a.time - b.time);
    }
    return result.statement;
  }

  /**
   * @param {Part[]} parts
   * @param {number} to
   */
  async #increaseStatement(parts, to) {
    const layer = this.#layer;
    const { range, interval, counter } = this.#request;
    const hasResets = parts.some(({ zeros }) => zeros.length > 0);
    const meter = hasResets ? `IF(${this.#isReading(parts)}, ${this.#column}, NULL)` : `NULLIF(${this.#column}, 0)`;
    const items = this.#isMeter
      ? `INCREASE(${meter}) AS increase, INCREASE(-CAST(${meter} AS DOUBLE)) AS decrease`
      : `INCREASE(${this.#column}, 0) AS increase, 0 AS decrease`;

    const needsNames = await layer.needsNames();
    const tables = needsNames && layer.named(parts.map(({ series }) => series.table));
    const conditions = where(`${this.#at('>=', range.from)} AND ${this.#at('<', to)}`, layer.filtered(), tables);
    const samples = `COUNT(${this.#column}) AS samples`;
    const { sql: width } = counter.period ?? interval;
    if (this.#shiftMs === 0) {
      const keys = layer.keys(this.#tags);
      return `SELECT _wstart AS time, _wend, ${items}, ${samples},\n  ${keys}\n` +
        `FROM ${layer.source.from}\n${conditions}\nPARTITION BY ${keys} INTERVAL(${width})`;
    }

    const shift = this.#shiftMs % dayMs === 0 ? `${this.#shiftMs / dayMs}d` : `${this.#shiftMs}a`;
    return 'SELECT _wstart AS time, _wend, SUM(increase) AS increase, SUM(decrease) AS decrease, SUM(samples) AS samples, _table\n' +
      `FROM (SELECT _wend AS ts, ${items}, ${samples}, tbname AS _table\n` +
      `FROM ${layer.source.from}\n${conditions}\nPARTITION BY tbname INTERVAL(${shift}))\nPARTITION BY _table INTERVAL(${width})`;
  }

  /** @param {Part} part */
  async #readFalls(part) {
    const reading = `CAST(${this.#column} AS DOUBLE)`;
    /** @type {[string, string, number, number][]} */
    const found = await rows(`SELECT * FROM (
      SELECT ${this.#time} - DIFF(${this.#time}) AS _start, ${this.#time} AS ts, ${reading} AS _reading, DIFF(${reading}) AS _change
      FROM ${this.#layer.source.from} ${where(this.#rowsOf(part), `${this.#column} IS NOT NULL`)})
      WHERE _change < 0 OR _change > 0 AND _change = _reading ORDER BY ts LIMIT ${2 * maxFalls}`, this.#layer.signal);
    const { falls, zeros } = findFalls(found.map(([start, end, reading, change]) => ({ start, end, reading, change })));
    part.falls = falls.map(({ start, end }) => ({ from: this.#parseTime(start), to: this.#parseTime(end) }));
    part.zeros = zeros;
  }

  /**
   * Returns the rates of the steps, in time order. For each window, they are the first step that ends in it, and the others.
   *
   * @param {Part} part
   * @returns {Promise<Rates[]>}
   */
  async rates(part) {
    const reading = `CAST(${this.#column} AS DOUBLE)`;
    const rate = this.#isMeter ? '_slope' : 'IF(_change < 0, _slope * _reading / _change, _slope)';

    // The offset moves a step that ends exactly at the end of a window into that window.
    const { ms, sql } = this.#request.interval;
    const offsetMs = (ms + 1 - (this.#shiftMs % ms)) % ms;
    /** @type {[string, string, string, number, number, number, number][]} */
    const found = await rows(`SELECT FIRST(ts - _elapsed), FIRST(ts), LAST(ts), FIRST(${rate}), LAST(${rate}), MIN(${rate}), MAX(${rate})
      FROM (SELECT ${this.#time} AS ts, DIFF(${this.#time}) AS _elapsed, ${reading} AS _reading, DIFF(${reading}) AS _change,
        DERIVATIVE(${reading}, 1s, 0) AS _slope FROM ${this.#layer.source.from} ${where(this.#rowsOf(part), this.#isReading([part]))})
      WHERE ${rate} >= 0 INTERVAL(${sql}${offsetMs > 0 ? `, ${offsetMs}a` : ''})`, this.#layer.signal);

    return found.flatMap(([startText, firstText, lastText, first, last, min, max]) => {
      const [start, firstEnd, lastEnd] = [startText, firstText, lastText].map(this.#parseTime);
      const firstStep = { from: start, to: firstEnd, min: first, max: first, last: first };
      return lastText === firstText ? [firstStep] : [firstStep, { from: firstEnd, to: lastEnd, min, max, last }];
    }).sort((a, b) => a.from - b.from);
  }
}
