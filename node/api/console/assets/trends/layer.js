// This module writes the SQL of a chart. A layer is one place that holds the history of a field: its raw rows, or
// the summaries of a stream. Its methods take and return the names of the raw child tables.

import { quoteName, quoteString } from '../api.js';
import { anyOf, maxLines, rows, timeLiteral, where } from './source.js';

const maxLayers = 5;

const step = (start, mean, end, last) => [{ time: start, value: mean }, { time: end, value: last }];

/**
 * Returns {layers, failure}: the layers of a field, the finest first, including summaries of summaries.
 * failure is an error in finding summaries, which must not hide the raw rows.
 */
export async function layersOf(source, field, filters, signal) {
  const mean = source.column(field);
  const [min, max, last] = ['min', 'max', 'last'].map((name) => source.resultOf(mean, name));
  const columns = { mean, min, max, last };
  const layers = [new Layer({ source, field, filters, signal, columns, kind: source.kind(field), windowMs: 0, prefix: '', suffix: '' })];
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
  columns; // the names of the columns mean, min, max, last and, if there is one, weight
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
      const mean = find('mean', 'avg') ?? find('mean', 'twa') ?? last ?? find('mean', 'first') ?? max ?? min;
      const canFilter = [...this.filters.keys()].every((tag) => target.hasTag(tag));
      if (!mean || !canFilter) continue;
      const roles = Object.entries({ mean, min: min ?? mean, max: max ?? mean, last: last ?? mean });
      const columns = Object.fromEntries(roles.map(([role, output]) => [role, output.target_column]));
      layers.push(new Layer({
        ...this,
        source: target,
        columns: { ...columns, weight: target.weightOf(mean.field) },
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
  #present = () => `${quoteName(this.columns.last)} IS NOT NULL`;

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
    const conditions = [time !== undefined && this.#ends('<', time), series ? this.#rowsOf(series) : this.#filtered()].flat();
    const found = await this.source.lastValues(this.columns.last, conditions, `ORDER BY 2 DESC LIMIT ${maxLines + 1}`, this.signal);
    return found.map((last) => ({ ...last, table: this.#rawName(last.table), value: this.#parse(last.value) }));
  }

  /** Returns the first rows of each series in the range, as a map from its table to a list of {time, value, mean}. Only a summary has a mean. */
  async values(series, range, limit) {
    const columns = this.windowMs > 0 ? [this.columns.last, this.columns.mean] : [this.columns.last];
    const found = await rows(`SELECT ${this.source.time}, tbname, ${columns.map(quoteName).join(', ')} FROM ${this.source.from}
      ${where(this.#overlaps(range), this.#rowsOf(series), this.#present())} PARTITION BY tbname LIMIT ${limit}`, this.signal);
    const values = found.map(([time, table, value, mean]) => ({ table, time: Date.parse(time), value: this.#parse(value), mean: this.#parse(mean) }));
    return Map.groupBy(values, ({ table }) => this.#rawName(table));
  }

  /**
   * Returns a map from each table to its first steps. A step is a list of {time, value}, in which each value applies
   * until the next. Within each window of interval, the steps have the same mean or states over time as the rows.
   */
  async steps(series, range, interval, limit) {
    const isSummary = this.windowMs > 0;
    const steps = new Map();
    for (const [table, values] of await this.values(series, range, isSummary ? limit : 1)) { // DIFF omits the first raw row
      steps.set(table, values.map(({ time, mean, value }) => step(time, isSummary ? mean : value, time + this.windowMs, value)));
    }
    if (isSummary) return steps;
    const input = `${this.source.from} ${where(this.#overlaps(range), this.#rowsOf(series), this.#present())} PARTITION BY tbname`;
    const found = this.kind === 'text' ? await this.#runs(input, limit) : await this.#heldMeans(input, range.from, interval);
    for (const [table, next] of found) steps.get(table)?.push(next);
    return steps;
  }

  /** Returns [table, step] for each run of equal texts. */
  async #runs(input, limit) {
    const text = quoteName(this.columns.last);
    const found = await rows(`SELECT _wstart, _wend, LAST(${text}), tbname FROM ${input} STATE_WINDOW(${text}) LIMIT ${limit}`, this.signal);
    return found.map(([start, end, value, table]) => [table, step(Date.parse(start), value, Date.parse(end), value)]);
  }

  /**
   * Returns [table, step] for each window, with the mean from its first to its last row. It uses summation by parts:
   * the area is that of the last value, less each change times the time that preceded it.
   */
  async #heldMeans(input, origin, interval) {
    const value = `CAST(${quoteName(this.columns.last)} AS DOUBLE)`;
    const found = await rows(`SELECT _table, MIN(_ms), MAX(_ms), LAST(_value), SUM(_change), SUM(_change * _ms)
      FROM (SELECT DIFF(${value}) AS _change, ${value} AS _value, TIMEDIFF(${this.source.time}, ${timeLiteral(origin)}, 1a) AS _ms,
        tbname AS _table FROM ${input})
      PARTITION BY _table INTERVAL(${interval.sql})`, this.signal);
    return found.map(([table, ...numbers]) => {
      const [start, end, last, change, moment] = numbers.map(Number);
      const mean = end > start ? last - (moment - change * start) / (end - start) : last;
      return [table, step(origin + start, mean, origin + end, last)];
    });
  }

  /**
   * Returns {statement, points}, where points maps each table to its windows (segments.js). counter is an entry of
   * view.counters, or undefined. The statement also selects the tags, for a user who copies it.
   */
  async windows(series, { range, interval, counter }, tags) {
    const { source } = this;
    const needsNames = this.windowMs > 0 || await this.#hasManyTables();
    let input = `${source.from}\n${where(this.#overlaps(range), this.#filtered(), needsNames && this.#rowsOf(series), counter && this.#present())}`;
    if (counter) { // A decrease is the reset of a counter, and is ignored.
      const reading = quoteName(this.columns.last);
      const change = counter.period ? `DIFF(${reading})` : `DIFF(${source.time}) AS _elapsed, DERIVATIVE(${reading}, 1s, 0)`;
      input = `(SELECT ${[`${change} AS _change`, 'tbname AS _table', ...source.tagColumns].join(', ')} FROM ${input}\nPARTITION BY tbname)`;
      if (!counter.period) input += '\nWHERE _change >= 0';
    }
    const aggregates = this.#aggregates(counter);
    const items = Object.entries(aggregates).map(([name, sql]) => `${sql} AS ${name}`);
    const keys = [counter ? '_table' : 'tbname', ...tags.filter((name) => source.hasTag(name)).map((name) => source.tag(name))].join(', ');
    const statement = `SELECT _wstart AS time, _wend, ${items.join(', ')},
  ${keys}\nFROM ${input}\nPARTITION BY ${keys} INTERVAL(${(counter?.period ?? interval).sql})`;

    const points = (await rows(statement, this.signal)).map(([start, end, ...values]) => {
      const row = Object.fromEntries([...Object.keys(aggregates), 'table'].map((name, i) => [name, values[i]]));
      const [mean, min, max, last] = [row.mean, row.minimum, row.maximum, row.latest].map((value) => this.#parse(row.increase ?? value));
      const time = Date.parse(start);
      const until = Math.max(Date.parse(end), time + this.windowMs);
      return { table: row.table, time, end: until, mean, min, max, last, count: row.samples, hasFallen: row.least < 0, isSummary: this.windowMs > 0 };
    });
    const ordered = points.filter((point) => point.count > 0).sort((a, b) => a.time - b.time);
    return { statement, points: Map.groupBy(ordered, ({ table }) => this.#rawName(table)) };
  }

  /** Returns the SQL for the results of a window, by name. */
  #aggregates(counter) {
    if (counter?.period) return { increase: 'SUM(GREATEST(_change, 0))', least: 'MIN(_change)', samples: 'COUNT(_change)' };
    const [mean, min, max, last] = ['mean', 'min', 'max', 'last'].map((role) => {
      const column = counter ? '_change' : quoteName(this.columns[role]);
      return this.kind === 'boolean' ? `CAST(${column} AS DOUBLE)` : column;
    });
    const others = { minimum: `MIN(${min})`, maximum: `MAX(${max})`, samples: `COUNT(${mean})`, latest: `LAST(${last})` };
    if (this.kind === 'text') return others;
    if (counter) return { mean: 'SUM(_change * _elapsed) / SUM(_elapsed)', ...others };
    if (!this.columns.weight) return { mean: `AVG(${mean})`, ...others };
    const weight = `NVL2(${mean}, IFNULL(${quoteName(this.columns.weight)}, 1), 0)`; // a restored result may have no weight
    return { mean: `SUM(${mean} * ${weight}) / SUM(${weight})`, ...others, samples: `SUM(${weight})` };
  }

  /** Reports whether more tables pass the filters than a chart has lines. A statement would read those that lack the field, too. */
  async #hasManyTables() {
    if (this.source.tagColumns.length === 0) return false;
    const tables = await rows(`SELECT TAGS tbname FROM ${this.source.from} ${where(this.#filtered())} LIMIT ${maxLines + 1}`, this.signal);
    return tables.length > maxLines;
  }
}
