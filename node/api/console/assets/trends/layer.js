// This module writes the SQL of a chart. A layer is one place that holds the history of a field: its raw rows, or
// the summaries of a stream. Its methods take and return the names of the raw child tables.

import { quoteName, quoteString } from '../api.js';
import { anyOf, maxLines, rows, timeLiteral, where } from './source.js';

const maxLayers = 5;

/**
 * Returns {layers, failure}: the layers of a field, the finest first, including summaries of summaries.
 * failure is an error in finding summaries, which must not hide the raw rows.
 */
export async function layersOf(source, { field, filters, counter }, signal) {
  const mean = source.column(field);
  const [min, max, last] = ['min', 'max', 'last'].map((name) => source.resultOf(mean, name));
  const columns = { mean, min, max, last, count: source.countOf(mean) };
  const skipsZero = Boolean(counter) && source.holdsValues;
  const layers = [new Layer({ source, field, filters, signal, columns, skipsZero, kind: source.kind(field), windowMs: 0, prefix: '', suffix: '' })];
  let failure;
  try {
    for (let i = 0; i < layers.length && layers.length < maxLayers; i++) layers.push(...await layers[i].summaries());
  } catch (error) {
    failure = error;
  }
  return { layers: layers.slice(0, maxLayers).sort((a, b) => a.windowMs - b.windowMs), failure };
}

class Layer {
  source;
  field;
  kind; // of the field
  filters;
  signal;
  columns; // the names of the columns mean, min, max, last and, if there is one, count
  skipsZero; // a meter's reading of 0 is false, as from a restarted gateway
  functions; // the names of the stream's functions that the columns hold
  windowMs; // 0 for raw rows
  prefix; // with suffix, turns the name of a raw child table into that in this layer
  suffix;

  constructor(properties) {
    Object.assign(this, properties);
  }

  /** Returns the layers that streams compute from this one. Another function stands in for one that a stream lacks. */
  async summaries() {
    const layers = [];
    for (const { target, outputs } of await this.source.summaries(this.signal)) {
      const find = (role, name) => outputs.find((output) => output.field === this.columns[role] && output.function === name);
      const [min, max, last] = ['min', 'max', 'last'].map((name) => find(name, name));
      const mean = find('mean', 'held_avg') ?? find('mean', 'avg') ?? find('mean', 'twa') ?? last ?? find('mean', 'first') ?? max ?? min;
      const canFilter = [...this.filters.keys()].every((tag) => target.hasTag(tag));
      if (!mean || !canFilter) continue;
      const roles = Object.entries({ mean, min: min ?? mean, max: max ?? mean, last: last ?? mean });
      const columns = Object.fromEntries(roles.map(([role, output]) => [role, output.target_column]));
      layers.push(new Layer({
        ...this,
        source: target,
        columns: { ...columns, count: target.countOf(mean.field) },
        functions: [...new Set(roles.map(([, output]) => output.function.toUpperCase()))],
        windowMs: 1000 * Math.max(mean.window_seconds, 1),
        prefix: mean.table_prefix + this.prefix,
        suffix: this.suffix + mean.table_suffix,
      }));
    }
    return layers;
  }

  #ownName = (table) => this.prefix + table + this.suffix;
  #rawName = (table) => table.slice(this.prefix.length, table.length - this.suffix.length);
  #named = (tables) => this.source.tagCondition('tbname', tables.map(this.#ownName));
  #present = () => `${quoteName(this.columns.last)} ${this.skipsZero ? '<> 0' : 'IS NOT NULL'}`;

  /** Numbers and booleans become numbers. A large integer arrives as a text. */
  #parse = (value) => (this.kind === 'text' ? value : Number(value));

  /** Returns the condition for the rows that end before a time, or with the operator >= for the others. */
  #ends = (operator, time) => `${this.source.time} ${operator} ${timeLiteral(time - Math.max(this.windowMs - 1, 0))}`;
  #overlaps = ({ from, to }) => `${this.#ends('>=', from)} AND ${this.source.time} < ${timeLiteral(to)}`;

  #filtered() {
    const condition = ([tag, values]) => (tag === 'tbname' ? this.#named(values) : this.source.tagCondition(tag, values));
    return [this.source.fieldCondition([this.field]), ...[...this.filters].map(condition)];
  }

  /** Returns the conditions for the rows of series. Summaries stop before the first value that a series already has. */
  #rowsOf(series) {
    const older = ({ table, first }) => `tbname = ${quoteString(this.#ownName(table))}${first ? ` AND ${this.#ends('<', first.time)}` : ''}`;
    return [this.#named(series.map((s) => s.table)), this.windowMs > 0 && anyOf(series.map(older))];
  }

  /** Returns more than maxLines series that have a value in the range, or all, as {table, tags}. */
  async seriesIn(range) {
    const { source } = this;
    const found = await rows(`SELECT ${['tbname', ...source.tagColumns].join(', ')} FROM ${source.from}
      ${where(this.#overlaps(range), this.#filtered(), this.#present())} PARTITION BY tbname SLIMIT ${maxLines + 1} LIMIT 1`, this.signal);
    return found.map(([table, ...tags]) => ({ table: this.#rawName(table), tags: source.tagsOf(tags) }));
  }

  /** Returns the last values before a time as {table, tags, time, value}, the newest first. Both arguments are optional. */
  async lastBefore(time, series) {
    const conditions = [time !== undefined && this.#ends('<', time), series ? this.#rowsOf(series) : this.#filtered(), this.#present()].flat();
    const found = await this.source.lastValues(this.columns.last, conditions, `ORDER BY 2 DESC LIMIT ${maxLines + 1}`, this.signal);
    return found.map((last) => ({ ...last, table: this.#rawName(last.table), value: this.#parse(last.value) }));
  }

  /** Returns the first rows of each series in the range, as a map from its table to a list of {time, value}. */
  values(series, range, limit) {
    return this.#timedValues(`${this.source.time}, ${quoteName(this.columns.last)}`, series, range, `LIMIT ${limit}`);
  }

  /** Is like values, but omits the raw rows that repeat a text. */
  changes(series, range, limit) {
    if (this.windowMs > 0) return this.values(series, range, limit);
    const text = quoteName(this.columns.last);
    return this.#timedValues(`_wstart, LAST(${text})`, series, range, `STATE_WINDOW(${text}) LIMIT ${limit}`);
  }

  async #timedValues(items, series, range, clauses) {
    const found = await rows(`SELECT ${items}, tbname FROM ${this.source.from}
      ${where(this.#overlaps(range), this.#rowsOf(series), this.#present())} PARTITION BY tbname ${clauses}`, this.signal);
    const values = found.map(([time, value, table]) => ({ table, time: Date.parse(time), value: this.#parse(value) }));
    return Map.groupBy(values, ({ table }) => this.#rawName(table));
  }

  /**
   * Returns {statement, points}, where points maps each table to its windows (segments.js). counter is an entry of
   * view.counters, or undefined. The statement also selects the tags, for a user who copies it.
   */
  async windows(series, { range, interval, hold, counter }, tags) {
    const { source } = this;
    const needsNames = this.windowMs > 0 || await this.#hasManyTables();
    let input = `${source.from}\n${where(this.#overlaps(range), this.#filtered(), needsNames && this.#rowsOf(series), counter && this.#present())}`;
    if (counter) { // A decrease is the reset of a counter, and is ignored.
      const reading = quoteName(this.columns.last);
      const change = counter.period ? `DIFF(${reading})` : `DIFF(${source.time}) AS _elapsed, DERIVATIVE(${reading}, 1s, 0)`;
      input = `(SELECT ${[`${change} AS _change`, 'tbname AS _table', ...source.tagColumns].join(', ')} FROM ${input}\nPARTITION BY tbname)`;
      if (!counter.period) input += '\nWHERE _change >= 0';
    }
    const aggregates = this.#aggregates(counter, hold);
    const items = Object.entries(aggregates).map(([name, sql]) => `${sql} AS ${name}`);
    const keys = [counter ? '_table' : 'tbname', ...tags.filter((name) => source.hasTag(name)).map((name) => source.tag(name))].join(', ');
    const statement = `SELECT _wstart AS time, _wend, ${items.join(', ')},
  ${keys}\nFROM ${input}\nPARTITION BY ${keys} INTERVAL(${(counter?.period ?? interval).sql})`;

    const names = [...Object.keys(aggregates), 'table'];
    const points = (await rows(statement, this.signal)).flatMap(([start, end, ...values]) => {
      const row = Object.fromEntries(names.map((name, i) => [name, values[i]]));
      return row.samples > 0 || row.mean != null ? [this.#point(row, Date.parse(start), Date.parse(end))] : [];
    });
    return { statement, points: Map.groupBy(points.sort((a, b) => a.time - b.time), ({ table }) => this.#rawName(table)) };
  }

  /** Returns the point for a row of windows. The extremes include a value that is held from before the window. */
  #point(row, time, end) {
    const [mean, min, max, last] = [row.mean, row.minimum, row.maximum, row.latest].map((value) => this.#parse(row.increase ?? value ?? row.mean));
    const extremes = this.kind === 'text' ? { min, max } : { min: Math.min(min, mean), max: Math.max(max, mean) };
    const isSummary = this.windowMs > 0;
    return {
      table: row.table, time, end: Math.max(end, time + this.windowMs), mean, ...extremes, last, count: row.samples,
      hasFallen: row.least < 0, isSummary, isUnweighted: isSummary && !this.functions.includes('HELD_AVG'),
    };
  }

  /** Returns the SQL for the results of a window, by name. */
  #aggregates(counter, hold) {
    if (counter?.period) return { increase: 'SUM(GREATEST(_change, 0))', least: 'MIN(_change)', samples: 'COUNT(_change)' };
    const [mean, min, max, last] = ['mean', 'min', 'max', 'last'].map((role) => {
      const column = counter ? '_change' : quoteName(this.columns[role]);
      return this.kind === 'boolean' ? `CAST(${column} AS DOUBLE)` : column;
    });
    const others = { minimum: `MIN(${min})`, maximum: `MAX(${max})`, samples: `COUNT(${mean})`, latest: `LAST(${last})` };
    if (this.kind === 'text') return others;
    if (counter) return { mean: 'SUM(_change * _elapsed) / SUM(_elapsed)', ...others };
    if (this.source.holdsValues && !this.source.isSummary && this.windowMs === 0) return { mean: `HELD_AVG(${quoteName(this.columns.mean)}, ${hold.sql})`, ...others };
    if (this.columns.count) others.samples = `SUM(NVL2(${mean}, IFNULL(${quoteName(this.columns.count)}, 1), 0))`; // a restored result may have no count
    return { mean: `AVG(${mean})`, ...others };
  }

  /** Reports whether more tables pass the filters than a chart has lines. A statement would read those that lack the field, too. */
  async #hasManyTables() {
    if (this.source.tagColumns.length === 0) return false;
    const tables = await rows(`SELECT TAGS tbname FROM ${this.source.from} ${where(this.#filtered())} LIMIT ${maxLines + 1}`, this.signal);
    return tables.length > maxLines;
  }
}
