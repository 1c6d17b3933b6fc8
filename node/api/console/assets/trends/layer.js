// This module writes the SQL of a chart. A layer is one place that holds the history of a field: its raw rows, or
// the summaries of a stream. Its methods take and return the names of the raw child tables.

import { quoteName, quoteString } from '../api.js';
import { anyOf, maxLines, rows, timeLiteral, where } from './source.js';

const maxLayers = 5;

/**
 * Returns {layers, failure, lacksGrant}: the layers of a field, the finest first, including summaries of summaries.
 * failure is an error in finding summaries, which must not hide the raw rows. lacksGrant means that the account may not read some.
 */
export async function layersOf(source, { field, filters }, signal) {
  const mean = source.column(field);
  const [first, min, max, last] = ['first', 'min', 'max', 'last'].map((name) => source.resultOf(mean, name));
  const start = source.isSummary ? [first, min].find((name) => /__(first|min)$/.test(name)) : mean;
  const columns = { mean, min, max, last, start, count: source.countOf(mean) };
  const windowMs = await source.windowMs(signal);
  const layers = [new Layer({ source, field, filters, signal, columns, windowMs, kind: source.kind(field), prefix: '', suffix: '' })];

  let failure;
  try {
    for (let i = 0; i < layers.length && layers.length <= maxLayers; i++) layers.push(...await layers[i].summaries());
    if (layers.length > maxLayers) failure = new Error(`A chart reads only ${maxLayers - 1} of them.`);
  } catch (error) {
    failure = error;
  }
  const lacksGrant = layers.some((layer) => layer.source.hasHiddenSummaries);
  return { layers: layers.slice(0, maxLayers).sort((a, b) => b.isBase - a.isBase || a.windowMs - b.windowMs), failure, lacksGrant };
}

export class Layer {
  source;
  field;
  kind; // of the field
  filters;
  signal;
  parent; // the layer that the stream reads
  columns; // the names of the columns mean, min, max, last and, if they exist, count and start: a counter at the window's start
  standIns = []; // those of min, max and last whose column has another function, because the stream lacks them
  functions; // the names of the stream's functions that the columns hold
  windowMs; // 0 for raw rows
  prefix; // with suffix, turns the name of a raw child table into that in this layer
  suffix;

  constructor(properties) {
    Object.assign(this, properties);
  }

  /** Reports whether this is the table that the user has chosen. It may itself be the target of a stream. */
  get isBase() {
    return !this.parent;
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
      const standIns = Object.entries({ min, max, last }).filter(([role, output]) => !output || this.standIns.includes(role));
      const start = find('start', 'first') ?? find('start', 'min');
      layers.push(new Layer({
        field: this.field,
        kind: this.kind,
        filters: this.filters,
        signal: this.signal,
        parent: this,
        source: target,
        columns: { ...columns, start: start?.target_column, count: target.countOf(mean.field) },
        standIns: standIns.map(([role]) => role),
        functions: [...new Set(roles.map(([, output]) => output.function.toUpperCase()))],
        windowMs: 1000 * Math.max(mean.window_seconds, 1),
        prefix: mean.table_prefix + this.prefix,
        suffix: this.suffix + mean.table_suffix,
      }));
    }
    return layers;
  }

  ownName = (table) => this.prefix + table + this.suffix;
  rawName = (table) => table.slice(this.prefix.length, table.length - this.suffix.length);
  named = (tables) => this.source.tagCondition('tbname', tables.map(this.ownName));
  #isTable = (table) => `tbname = ${quoteString(this.ownName(table))}`;
  #present = () => `${quoteName(this.columns.last)} IS NOT NULL`;

  /** Numbers and booleans become numbers. A large integer arrives as a text. */
  #parse = (value) => (this.kind === 'text' ? value : Number(value));

  /** Returns the condition for the rows that end before a time, or with the operator >= for the others. */
  #ends = (operator, time) => `${this.source.time} ${operator} ${timeLiteral(time - Math.max(this.windowMs - 1, 0))}`;
  #overlaps = ({ from, to }) => `${this.#ends('>=', from)} AND ${this.source.time} < ${timeLiteral(to)}`;

  filtered() {
    const condition = ([tag, values]) => (tag === 'tbname' ? this.named(values) : this.source.tagCondition(tag, values));
    return [this.source.fieldCondition([this.field]), ...[...this.filters].map(condition)];
  }

  /** Returns the items of a PARTITION BY. The tags are for a user who copies the statement. */
  keys(tags) {
    return ['tbname', ...tags.filter((name) => this.source.hasTag(name)).map((name) => this.source.tag(name))].join(', ');
  }

  /**
   * Returns the conditions for the rows of series. Summaries stop before the first value that a series already has.
   * They include the window of that value if the series has the property overlap.
   */
  #rowsOf(series) {
    const before = ({ first, overlap }) => (overlap ? `${this.source.time} < ${timeLiteral(first.time)}` : this.#ends('<', first.time));
    const older = (s) => `${this.#isTable(s.table)}${s.first ? ` AND ${before(s)}` : ''}`;
    return [this.named(series.map((s) => s.table)), !this.isBase && anyOf(series.map(older))];
  }

  /**
   * Finds the series whose first value is in a window of which finer has lost earlier values. finer is the layer of that value.
   * It returns a map from the table to {count}, the number of the window's values that still exist.
   */
  async overlaps(series, finer) {
    const { source } = this;
    const around = ({ table, first }) => `${this.#isTable(table)} AND ${this.#overlaps({ from: first.time, to: first.time })}`;
    const windows = await rows(`SELECT tbname, ${source.time}, ${quoteName(this.columns.count ?? '_n')} FROM ${source.from}
      ${where(this.named(series.map((s) => s.table)), anyOf(series.map(around)), this.#present())}`, this.signal);

    // A stream counts the rows of its source. So does another stream on that source.
    const other = finer.parent === this.parent ? finer : this.parent;
    const total = other === this.parent ? `COUNT(${quoteName(other.columns.mean)})` : other.#aggregates().samples;
    const overlaps = new Map();
    for (const [name, start, summarized] of windows) {
      const [table, from] = [this.rawName(name), Date.parse(start)];
      const conditions = where(other.#isTable(table), other.#overlaps({ from, to: from + this.windowMs }));
      const [[count] = [0]] = await rows(`SELECT ${total} FROM ${other.source.from} ${conditions}`, this.signal);
      if (summarized > count) overlaps.set(table, { count });
    }
    return overlaps;
  }

  /** Returns more than maxLines series that have a value in the range, or all, as {table, tags}. */
  async seriesIn(range) {
    const { source } = this;
    const found = await rows(`SELECT ${['tbname', ...source.tagColumns].join(', ')} FROM ${source.from}
      ${where(this.#overlaps(range), this.filtered(), this.#present())} PARTITION BY tbname SLIMIT ${maxLines + 1} LIMIT 1`, this.signal);
    return found.map(([table, ...tags]) => ({ table: this.rawName(table), tags: source.tagsOf(tags) }));
  }

  /** Returns series as {table, tags} that have a value before the range and one after it. It tests those of lastBefore. */
  async seriesAround({ from, to }) {
    const earlier = await this.lastBefore(from);
    if (earlier.length === 0) return [];
    const conditions = where(this.#ends('>=', to), this.named(earlier.map(({ table }) => table)), this.#present());
    const later = await rows(`SELECT tbname FROM ${this.source.from} ${conditions} PARTITION BY tbname LIMIT 1`, this.signal);
    return earlier.filter(({ table }) => later.flat().includes(this.ownName(table)));
  }

  /** Returns the last values before a time as {table, tags, time, value}, the newest first. Both arguments are optional. */
  async lastBefore(time, series) {
    const conditions = [time !== undefined && this.#ends('<', time), series ? this.#rowsOf(series) : this.filtered(), this.#present()].flat();
    const found = await this.source.lastValues(this.columns.last, conditions, `ORDER BY 2 DESC LIMIT ${maxLines + 1}`, this.signal);
    return found.map((last) => ({ ...last, table: this.rawName(last.table), value: this.#parse(last.value) }));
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
    return Map.groupBy(values, ({ table }) => this.rawName(table));
  }

  /** Returns a map from each table to a list of [state, share]: the share of the known time in the range that each of the states had. */
  async heldShares(series, range, hold, states) {
    const literal = (state) => (this.kind === 'text' ? quoteString(state) : String(state === 1));
    const items = states.map((state) => `HELD_AVG(${quoteName(this.columns.last)} = ${literal(state)}, ${hold.sql})`);
    const found = await rows(`SELECT tbname, ${items.join(', ')} FROM ${this.source.from}
      ${where(this.#overlaps(range), this.#rowsOf(series))} PARTITION BY tbname`, this.signal);
    return new Map(found.map(([table, ...shares]) => [table, states.map((state, i) => [state, shares[i]]).filter(([, share]) => share > 0)]));
  }

  /** Returns {statement, points}, where points maps each table to its windows (segments.js). */
  async windows(series, { range, interval, hold }, tags) {
    const conditions = where(this.#overlaps(range), this.filtered(), await this.needsNames() && this.#rowsOf(series));
    const aggregates = this.#aggregates(hold);
    const items = Object.entries(aggregates).map(([name, sql]) => `${sql} AS ${name}`);
    const keys = this.keys(tags);
    const statement = `SELECT _wstart AS time, _wend, ${items.join(', ')},
  ${keys}\nFROM ${this.source.from}\n${conditions}\nPARTITION BY ${keys} INTERVAL(${interval.sql})`;

    const names = [...Object.keys(aggregates), 'table'];
    const points = (await rows(statement, this.signal)).flatMap(([start, end, ...values]) => {
      const row = Object.fromEntries(names.map((name, i) => [name, values[i]]));
      return row.samples > 0 || row.mean != null ? [this.#point(row, Date.parse(start), Date.parse(end))] : [];
    });
    return { statement, points: Map.groupBy(points.sort((a, b) => a.time - b.time), ({ table }) => this.rawName(table)) };
  }

  /** Returns the point for a row of windows. A window without rows has one value, which is held. */
  #point(row, time, end) {
    const parse = (value) => this.#parse(value ?? row.mean);
    const [min, max] = [row.minimum, row.maximum].map(parse);
    const isFlat = this.windowMs === 0 && min === max; // its mean may have a rounding error
    const mean = isFlat ? min : parse(row.mean ?? row.latest);
    const isSummary = this.windowMs > 0;
    return {
      table: row.table, time, end: Math.max(end, time + this.windowMs), mean, min, max, last: parse(row.latest ?? mean), count: row.samples,
      exactLast: typeof row.latest === 'string' ? row.latest : undefined,
      standIns: this.standIns, isSummary, isUnweighted: !this.isBase && !this.functions.includes('HELD_AVG'),
    };
  }

  /** Returns the SQL for the results of a window, by name. */
  #aggregates(hold) {
    const [mean, min, max, last] = ['mean', 'min', 'max', 'last'].map((role) => {
      const column = quoteName(this.columns[role]);
      return this.kind === 'boolean' ? `CAST(${column} AS DOUBLE)` : column;
    });
    const results = { minimum: `MIN(${min})`, maximum: `MAX(${max})`, samples: `COUNT(${mean})`, latest: `LAST(${last})` };
    if (this.kind === 'text') return results;
    if (this.columns.count) { // a restored result may have no count
      results.samples = `SUM(NVL2(${mean}, IFNULL(${quoteName(this.columns.count)}, 1), 0))`;
    }
    if (!this.source.holdsValues || this.source.isSummary) return { mean: `AVG(${mean})`, ...results };

    // The held functions know no time after now, but a sender's clock may be ahead.
    const held = (name) => `IFNULL(HELD_${name}(${mean}, ${hold.sql}), ${name}(${mean}))`;

    // They return a DOUBLE, in which the FLOAT 77.7 would be printed as 77.69999694824219.
    const extreme = (name) => (this.source.isFloat(this.columns.mean) ? `CAST(${held(name)} AS FLOAT)` : held(name));
    return { mean: held('AVG'), ...results, minimum: extreme('MIN'), maximum: extreme('MAX') };
  }

  /** Reports whether a statement must name its tables. Otherwise it reads all that pass the filters, even those without the field. */
  async needsNames() {
    if (!this.isBase) return true;
    if (this.source.tagColumns.length === 0) return false;
    const tables = await rows(`SELECT TAGS tbname FROM ${this.source.from} ${where(this.filtered())} LIMIT ${maxLines + 1}`, this.signal);
    return tables.length > maxLines;
  }
}
