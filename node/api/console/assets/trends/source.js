// This module reads the schemas, tags and newest values of tables. A source is a table with fields and tags. In the
// table of Prometheus remote write, the fields are the names of the metrics, and the tags are their labels.
//
// Names and values may come from a link. Each one enters a statement through quoteName or quoteString.

import { execute, query, quoteName, quoteString } from '../api.js';
import { exactWords, isExactMatch } from '../search.js';

export const maxListed = 100;
export const maxLines = 12;
export const maxSearchLength = 60; // a pattern of LIKE has at most 256 bytes
export const maxSampledSeries = 200; // for the keys of a JSON tag
// The branches of a UNION share the limits of one statement.
const maxUnionWords = 32; // each word of a search takes one of 64 regular expressions
const maxUnionComparisons = 1500; // of a word with a tag; each takes five of 10,000 operators
const maxUnionColumns = 24000; // of 32,000
const summariesTtlMs = 60000; // the list of a wide table has megabytes
const timeoutMs = 120000;

const valueType = /INT|FLOAT|DOUBLE|BOOL|CHAR/;
const bookkeepingName = /^(_n|_end|_n_.*)$/; // in the target of a stream
const binaryType = /VARBINARY|GEOMETRY|BLOB/;
const generatedName = /t_[0-9a-f]{32}$/; // of a collector's child table, or of its summary
const remoteWriteTable = /^metrics(__remote_write)?$/;
const placeholderTag = '_tag_null'; // of a measurement without tags
const metricLabel = '__name__';
const bitsColumn = 'bits'; // of remote write; it has the samples that are no finite number
const specialSamples = new Map([['9218868437227405312', '+Inf'], ['18442240474082181120', '-Inf'], ['9218868437227405314', 'stale']]);
const counterSuffix = /_(total|count|sum|bucket)$/;

/** Compares texts so that pump2 precedes pump10. */
export const naturalOrder = new Intl.Collator('en', { numeric: true }).compare;

const withTimeout = (signal) => AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)]);

/** Runs a statement until signal is aborted, and returns its rows. */
export const rows = async (statement, signal) => (await execute(statement, withTimeout(signal))).data;

const firstColumn = async (statement, signal) => (await rows(statement, signal)).map(([value]) => String(value));
export const timeLiteral = (ms) => quoteString(new Date(ms).toISOString());
export const anyOf = (conditions) => (conditions.length > 1 ? `(${conditions.join(' OR ')})` : conditions[0]);
export const searchWords = (search) => search.split(/[\s,]+/).filter(Boolean); // a label has commas between its tags

/** Returns a WHERE clause with those of the conditions that are not false, or nothing. */
export function where(...conditions) {
  const present = conditions.flat().filter(Boolean);
  return present.length > 0 ? `WHERE ${present.join('\n  AND ')}` : '';
}

/**
 * Returns the condition that a text is word, between the patterns before and after. LIKE cannot escape a backslash, and
 * it ignores the case of letters outside ASCII only in an NCHAR.
 */
const like = (text, before, word, after) =>
  `CAST(${text} AS NCHAR(1024)) LIKE ${quoteString(before + word.replace(/[%_]/g, '\\$&').replace(/\\(?![%_])/g, '_') + after)}`;

/** Returns the conditions that a text contains each word of search. */
const contains = (text, search) => searchWords(search).map((word) => like(text, '%', word, '%'));

/** Returns the host's time in Unix milliseconds. The browser's clock may be wrong. */
export const serverTime = async (signal) => Date.parse((await firstColumn('SELECT NOW', signal))[0]);

export const listDatabases = async (signal) => (await firstColumn('SHOW DATABASES', signal)).sort(naturalOrder);

/**
 * Returns more than limit tables as {database, table, mayHoldMetrics}, or all that match. An empty database means all.
 * A search returns the shortest names, so that it finds pump1 among pump10 to pump199.
 * Child tables are listed only if nothing else matches: there may be millions, but an account may have a grant on just one.
 */
export async function listTables(database, search, signal, limit = maxListed) {
  const list = (view, name, ...conditions) => rows(`SELECT db_name, ${name} FROM information_schema.${view}
    ${where(database && `db_name = ${quoteString(database)}`, contains(`CONCAT(db_name, '.', ${name})`, search), conditions)}
    ${search && `ORDER BY LENGTH(${name})`} LIMIT ${limit + 1}`, signal);
  const superTables = await list('ins_stables', 'stable_name');
  let found = [...superTables, ...await list('ins_tables', 'table_name', 'stable_name IS NULL')];
  if (found.length === 0) found = await list('ins_tables', 'table_name');
  return found.map(([database, table], i) => {
    const mayHoldMetrics = i < superTables.length && remoteWriteTable.test(table);
    return { database, table, mayHoldMetrics };
  });
}

const qualified = (database, table) => `${quoteName(database)}.${quoteName(table)}`;

async function describe(from, signal) {
  return (await rows(`DESCRIBE ${from}`, signal)).map(([name, type, , note]) => ({ name, type, isTag: note === 'TAG' }));
}

/** Returns the source for a table. */
export async function openSource(database, table, signal) {
  const columns = await describe(qualified(database, table), signal);
  if (columns[0].type !== 'TIMESTAMP') throw new Error(`${database}.${table} is not a time series. Choose another measurement.`);
  const has = (name, type) => columns.some((c) => c.name === name && c.type === type);
  const holdsMetrics = remoteWriteTable.test(table) && has('labels', 'JSON') && has('v', 'DOUBLE');
  return holdsMetrics ? new MetricSource(database, table, columns) : new Source(database, table, columns);
}

/** A plain table, a child table or a super table. Its list methods return more than maxListed texts, or all that match. */
class Source {
  fieldNoun = 'field';
  holdsValues = true; // a series may be sent only when it changes
  isSummary; // the table is the target of a stream
  hasHiddenSummaries; // at the last call of summaries, the account could not read the target of a stream
  mayLackTags; // the last call of listTags has read only a sample of the series
  tagColumns; // as SQL
  schema; // a text that changes when the columns change
  #columns; // the names of all columns that are not tags
  #summaries; // the last result of summaries, as {found, expiry}
  #fields; // the type of each field, by name
  #tags; // the type of each tag, by name
  #hasBits;
  #superTable; // the result of superTable, once it is known
  #jsonTag; // as SQL; a JSON tag is the only tag, and its keys count as tags

  constructor(database, table, columns) {
    this.database = database;
    this.table = table;
    this.from = qualified(database, table);
    this.#setColumns(columns);
  }

  /** Reads the schema again. A collector may add fields and tags at any time. */
  async refresh(signal) {
    this.#setColumns(await describe(this.from, signal));
  }

  #setColumns(columns) {
    const types = (list) => new Map(list.map((c) => [c.name, c.type]));
    const json = columns.find((c) => c.type === 'JSON');
    this.schema = JSON.stringify(columns);
    this.time = quoteName(columns[0].name);
    this.#columns = columns.filter((c) => !c.isTag).map((c) => c.name);
    this.isSummary = this.#columns.includes('_n') && this.#columns.includes('_end');
    const isBits = (c) => c.name === bitsColumn && c.type === 'BIGINT UNSIGNED' && Boolean(json) && remoteWriteTable.test(this.table);
    const isHidden = (c) => (this.isSummary && bookkeepingName.test(c.name)) || isBits(c);
    this.#hasBits = columns.some(isBits);
    this.#fields = types(columns.filter((c) => !c.isTag && valueType.test(c.type) && !isHidden(c)));
    this.#tags = types(columns.filter((c) => c.isTag && !binaryType.test(c.type)));
    this.#jsonTag = json && quoteName(json.name);
    this.tagColumns = [...this.#tags.keys()].map(quoteName);
  }

  /** Returns the streams that summarize this table as {target, outputs}: a source, and its rows of SHOW SUMMARIES. */
  async summaries(signal) {
    if (performance.now() < this.#summaries?.expiry) return this.#summaries.found;
    const all = await query(`SHOW SUMMARIES FROM ${this.from}`, withTimeout(signal));
    const listed = all.filter((row) => row.target_table !== null);
    this.hasHiddenSummaries = listed.length < all.length;
    const found = [];
    for (const [from, outputs] of Map.groupBy(listed, (row) => qualified(row.target_database, row.target_table))) {
      try { // The stream may not have created its table or a column yet.
        const target = new this.constructor(outputs[0].target_database, outputs[0].target_table, await describe(from, signal));
        found.push({ target, outputs: outputs.filter((output) => target.#fields.has(output.target_column)) });
      } catch (error) {
        if (!error.noTable) throw error;
      }
    }
    this.#summaries = { found, expiry: performance.now() + summariesTtlMs };
    return found;
  }

  /** Returns the name of the super table if this is a child table, and otherwise null. */
  async superTable(signal) {
    if (this.#superTable !== undefined) return this.#superTable;
    const isThis = where(`db_name = ${quoteString(this.database)}`, `table_name = ${quoteString(this.table)}`);
    const [[name] = [null]] = await rows(`SELECT stable_name FROM information_schema.ins_tables ${isThis}`, signal);
    this.#superTable = name;
    return name;
  }

  /** Returns the length of the newest window if this is a summary, and otherwise 0. */
  async windowMs(signal) {
    if (!this.isSummary) return 0;
    const [[end, start] = []] = await rows(`SELECT LAST(\`_end\`), ${this.time} FROM ${this.from}`, signal);
    return Date.parse(end) - Date.parse(start) || 0;
  }

  /** Reports whether a column holds values that a chart can show. */
  hasField(column) {
    return this.#fields.has(column);
  }

  /** Reports whether a column has single precision. */
  isFloat(column) {
    return this.#fields.get(column) === 'FLOAT';
  }

  /** Returns the column with a function of another, such as flow__max, if this is a summary that has it, or else that other one. */
  resultOf(column, name) {
    const result = `${column}__${name}`;
    return this.isSummary && this.#columns.includes(result) ? result : column;
  }

  /** Reports whether a column is a tag. A key of a JSON tag is no column. */
  hasTagColumn(name) {
    return this.#tags.has(name);
  }

  /** Returns the name of the column in which this summary counts the raw values of a field, or undefined. */
  countOf(field) {
    return this.#columns.find((name) => name === `_n_${field}`);
  }

  /** Searches the schema, which is at most 960 KiB. information_schema would repeat it for each child table. */
  async listFields(search) {
    const words = searchWords(search.toLowerCase());
    const found = [...this.#fields.keys()].filter((name) => words.every((word) => name.toLowerCase().includes(word)));
    return search ? found.sort((a, b) => a.length - b.length) : found;
  }

  isCounter() {
    return false;
  }

  /** Returns the key of counters (view.js) with which the chart of a field opens, or false for its value. */
  initialMode(field) {
    return this.isCounter(field) && 'rate';
  }

  /** Returns "number", "boolean" or "text". */
  kind(field) {
    const type = this.#fields.get(field) ?? '';
    if (type === 'BOOL') return 'boolean';
    return type.includes('CHAR') ? 'text' : 'number';
  }

  /** Returns the name of the column that holds a field. */
  column(field) {
    if (!this.#fields.has(field)) throw new Error(`This table has no field ${field}. Remove this chart.`);
    return field;
  }

  /** Returns the condition for the series that may have one of the fields, or false if all may. */
  fieldCondition() {
    return false;
  }

  /** Returns the filters that apply to a field. */
  async filtersOf(_field, filters) {
    return filters;
  }

  /**
   * Replaces a filter on generated table names, as in the link of an alert, with filters on the tags that all of
   * those series have. The result may match more series, but never fewer.
   */
  async readableFilters(filters, signal) {
    const tables = filters.get('tbname') ?? [];
    if (!tables.some((table) => generatedName.test(table))) return filters;

    const items = ['tbname', ...this.tagColumns].join(', ');
    const found = await rows(`SELECT TAGS ${items} FROM ${this.from} ${where(this.tagCondition('tbname', tables))}`, signal);
    const series = found.map(([, ...values]) => ({ tags: this.tagsOf(values) }));
    const common = series.flatMap(({ tags }) => this.identifyingTags(tags)).filter((name) => series.every(({ tags }) => tags.has(name)));

    const readable = new Map(common.map((name) => [name, [...new Set(series.map(({ tags }) => tags.get(name)))]]));
    return new Map([...readable, ...[...filters].filter(([name]) => name !== 'tbname')]);
  }

  /** Returns the names of the tags that tell a series from the others of its field. */
  identifyingTags(tags) {
    return [...tags.keys()];
  }

  /** Returns the tags of the fields. The name of a child table counts as the tag tbname. */
  async listTags(fields, signal) {
    this.mayLackTags = false;
    if (this.#jsonTag) return [...await this.jsonKeys(false, signal), 'tbname'];
    const names = [...this.#tags.keys()].filter((name) => name !== placeholderTag);
    return names.length > 0 ? [...new Set([...names, 'tbname'])] : [];
  }

  /** Returns the keys of the JSON tag in a sample of the series that meet a condition. */
  async jsonKeys(condition, signal) {
    const sample = await rows(`SELECT TAGS ${this.#jsonTag} FROM ${this.from} ${where(condition)} LIMIT ${maxSampledSeries}`, signal);
    this.mayLackTags ||= sample.length === maxSampledSeries;
    return [...new Set(sample.flatMap(([object]) => Object.keys(object ?? {})))].sort(naturalOrder);
  }

  hasTag(name) {
    return name === 'tbname' || Boolean(this.#jsonTag) || this.#tags.has(name);
  }

  /** Returns the SQL for a tag. */
  tag(name) {
    if (name === 'tbname') return name;
    if (this.#jsonTag) return `${this.#jsonTag}->${quoteString(name)}`;
    if (!this.#tags.has(name)) throw new Error(`This table has no tag ${name}. Clear its values.`);
    return quoteName(name);
  }

  /** Returns the condition that a tag has one of the values. The host converts a quoted value to the tag's type. */
  tagCondition(name, values) {
    const tag = this.tag(name);
    if (!this.#jsonTag || name === 'tbname') return `${tag} IN (${values.map(quoteString).join(', ')})`;
    return anyOf(values.flatMap((value) => this.jsonLiterals(value)).map((literal) => `${tag} = ${literal}`)); // IN does not take JSON
  }

  /** Returns the JSON values that are displayed as text. */
  jsonLiterals(text) {
    return /^(-?\d+(\.\d+)?|true|false)$/.test(text) ? [quoteString(text), text] : [quoteString(text)];
  }

  /** Returns the values of a tag in the series that pass the filters of the other tags. */
  listValues(name, { fields, filters }, search, signal) {
    const others = [...filters].filter(([other]) => other !== name).map(([other, values]) => this.listCondition(other, values));
    const named = name === 'tbname' && `tbname NMATCH ${quoteString(generatedName.source)}`;
    return this.distinct(name, [this.fieldCondition(fields), ...others, named], search, signal);
  }

  /** Returns the condition by which a filter narrows the lists of the other tags. */
  listCondition(name, values) {
    return this.tagCondition(name, values);
  }

  /** Returns the values of a tag. The shortest come first, so that a search for 3 finds 3 before 1003. */
  async distinct(name, conditions, search, signal) {
    const text = 'CAST(v AS VARCHAR(1024))';
    const found = await rows(`SELECT v FROM (SELECT DISTINCT TAGS ${this.tag(name)} AS v FROM ${this.from} ${where(conditions)})
      ${where(contains(text, search))} ORDER BY LENGTH(${text}) NULLS LAST, ${text} LIMIT ${maxListed + 1}`, signal);
    return found.flat().filter((value) => value !== null).map(String); // a condition would parse each JSON tag twice
  }

  /** Returns the newest value of a column in each series as {table, tags, time, value}. limit is the end of the statement. */
  async lastValues(column, conditions, limit, signal) {
    const found = await rows(`${this.#selectLast(column, [`LAST(${quoteName(column)})`], conditions)} ${limit}`, signal);
    return found.map(([value, ...series]) => this.#lastValue(value, series));
  }

  /** Returns the SELECT of the newest value of a column in each series. Its time and its series follow the items. */
  #selectLast(column, items, conditions) {
    return `SELECT ${[...items, this.time, 'tbname', ...this.tagColumns].join(', ')} FROM ${this.from}
      ${where(conditions, `${quoteName(column)} IS NOT NULL`)} PARTITION BY tbname`;
  }

  #lastValue(value, [time, table, ...tags]) {
    return { table, tags: this.tagsOf(tags), time: Date.parse(time), value };
  }

  /**
   * Returns up to limit newest values as {source, child, column, field, filters, label, time, value, isExact}. Each of the words,
   * which are in lower case, occurs in the name of the table, of the field or of the series. onlyExact omits the other matches.
   */
  async currentValues(words, onlyExact, limit, signal) {
    const whole = onlyExact ? exactWords(words) : [];
    const isInName = (word, column) => (whole.includes(word)
      ? isExactMatch([word], this.#names(column))
      : `${this.database}.${this.table} ${column}`.toLowerCase().includes(word));
    const remainder = (column) => words.filter((word) => !isInName(word, column)).map((word) => this.seriesWord(word, column)).join(' ');

    const values = [];
    for (const [search, matching] of Map.groupBy(this.#fields.keys(), remainder)) {
      const isWhole = (word) => whole.some((original) => this.seriesWord(original, matching[0]) === word);
      const conditions = searchWords(search).map((word) => this.#seriesHas(word, isWhole(word)));
      const perStatement = this.#fieldsPerStatement(conditions.length);
      const fields = matching.length > perStatement ? await this.#presentFields(matching, conditions, signal) : matching;
      while (fields.length > 0 && values.length < limit) {
        values.push(...await this.#valuesOf(fields.splice(0, perStatement), conditions, limit - values.length, signal));
      }
    }
    return values.map((last) => this.#currentValue(last, words)).sort((a, b) => naturalOrder(a.label, b.label));
  }

  #names = (field) => [this.database, this.table, `${this.database}.${this.table}`, field];

  /** Returns what the series of a column must have to match a word of a search. */
  seriesWord(word) {
    return word;
  }

  /** Returns how many fields #valuesOf can read at once, if it searches the series for this many words. */
  #fieldsPerStatement(words) {
    const tags = this.#tags.size;
    const byWords = Math.min(maxUnionWords, maxUnionComparisons / (1 + tags)) / Math.max(1, words);
    const byColumns = maxUnionColumns / (this.#columns.length + 2 * tags);
    return Math.max(1, Math.floor(Math.min(byWords, byColumns)));
  }

  /** Returns those of the fields that the series have. A table may have thousands of others. */
  async #presentFields(fields, conditions, signal) {
    const [newest = []] = await rows(`SELECT LAST(*) FROM ${this.from} ${where(conditions)}`, signal);
    const present = new Set(this.#columns.filter((_name, i) => newest[i] != null));
    return fields.filter((name) => present.has(name));
  }

  /** Reads up to limit current values in one statement. Each type has its own column, so that UNION converts no value. */
  async #valuesOf(fields, conditions, limit, signal) {
    if (this.#hasBits && fields.join() === 'v') return this.#samplesOf(conditions, limit, signal);
    const types = [...new Set(fields.map((field) => this.#fields.get(field)))];
    const branches = fields.map((field, i) => {
      const byType = types.map((type) => (type === this.#fields.get(field) ? `LAST(${quoteName(field)})` : 'NULL'));
      return `(${this.#selectLast(field, [i, ...byType], conditions)} SLIMIT ${limit})`;
    });
    const found = await rows(`SELECT * FROM (${branches.join(' UNION ALL ')}) LIMIT ${limit}`, signal);
    return found.map(([i, ...rest]) => {
      const value = rest[types.indexOf(this.#fields.get(fields[i]))];
      return { ...this.#lastValue(value, rest.slice(types.length)), column: fields[i] };
    });
  }

  /** Is #valuesOf for remote write. The newest sample may be no number, and the last number is then out of date. */
  async #samplesOf(conditions, limit, signal) {
    const items = [...['`v`', quoteName(bitsColumn), this.time].map((column) => `LAST_ROW(${column})`), 'tbname', ...this.tagColumns];
    const found = await rows(`SELECT ${items.join(', ')} FROM ${this.from} ${where(conditions)} PARTITION BY tbname SLIMIT ${limit}`, signal);
    return found.map(([value, bits, ...series]) => ({ ...this.#lastValue(value ?? specialSamples.get(bits) ?? 'NaN', series), column: 'v' }));
  }

  /** Returns the condition that the label of #currentValue has a word. If it is whole, it is the table, a tag's value or tag=value. */
  #seriesHas(word, isWhole) {
    const text = (tag) => `CAST(${tag} AS NCHAR(1024))`;
    const matches = (name, before, after) => (isWhole ? like(name, before, word, after) : like(name, '%', word, '%'));
    const inName = `tbname NMATCH ${quoteString(generatedName.source)} AND ${matches('tbname', '', '')}`;
    if (this.#jsonTag) {
      const pairs = `REPLACE(REPLACE(REPLACE(REPLACE(${text(this.#jsonTag)}, '":', '='), '{"', ','), '"', ''), '}', ',')`;
      return anyOf([inName, matches(pairs, word.includes('=') ? '%,' : '%=', ',%')]);
    }
    const pairs = [...this.#tags.keys()].map((name) => `CONCAT(${quoteString(`${name}=`)}, ${text(quoteName(name))})`);
    return anyOf([inName, ...pairs.map((pair) => matches(pair, word.includes('=') ? '' : '%=', ''))]);
  }

  #currentValue({ column, table, tags, time, value }, words) {
    const field = this.fieldOf(column, tags);
    const shown = this.identifyingTags(tags);
    const isNamed = table !== this.table && !generatedName.test(table);
    const pairs = shown.map((name) => `${name}=${tags.get(name)}`);
    const label = [isNamed && table, ...pairs].filter(Boolean).join(', ');
    const filters = isNamed ? [['tbname', [table]]] : shown.map((name) => [name, [tags.get(name)]]);
    const isExact = isExactMatch(words, [...this.#names(field), table, ...pairs, ...tags.values()]);
    return { source: this, child: table, column, field, filters, label, time, value, isExact };
  }

  /** Returns the field that a column holds in a series with these tags. */
  fieldOf(column) {
    return column;
  }

  /** Returns the tags that are not NULL as a map of texts. */
  tagsOf(values) {
    const entries = this.#jsonTag ? Object.entries(values[0] ?? {}) : [...this.#tags.keys()].map((name, i) => [name, values[i]]);
    return new Map(entries.filter(([, value]) => value !== null).map(([name, value]) => [name, String(value)]));
  }
}

/**
 * The table of Prometheus remote write, or its summary. Its metrics differ in their labels. In a summary, the field
 * load1__max is the column v__max of the metric load1.
 */
class MetricSource extends Source {
  fieldNoun = 'metric';
  holdsValues = false; // a series without new samples has ended

  listFields(search, signal) {
    return this.distinct(metricLabel, [], search, signal);
  }

  /** Follows the naming conventions of Prometheus, because the type of a metric is not stored. */
  isCounter(metric) {
    return counterSuffix.test(metric);
  }

  /** Returns the suffix of a field that names a function of a summary, or an empty text. */
  #suffix(field) {
    const [suffix] = field.match(/__[a-z]+$/) ?? [];
    return suffix && this.hasField(`v${suffix}`) ? suffix : '';
  }

  #metric = (field) => field.slice(0, field.length - this.#suffix(field).length);

  column(field) {
    return `v${this.#suffix(field)}`;
  }

  fieldOf(column, tags) {
    return column === this.column(column) ? tags.get(metricLabel) + this.#suffix(column) : column;
  }

  seriesWord(word, column) {
    return this.column(word) === column ? this.#metric(word) : word;
  }

  identifyingTags(tags) {
    return [...tags.keys()].filter((name) => name !== metricLabel);
  }

  fieldCondition(fields) {
    return fields.length > 0 && this.tagCondition(metricLabel, fields.map(this.#metric));
  }

  jsonLiterals(text) {
    return [quoteString(text)];
  }

  /** Omits the labels that a metric lacks: choosing a mode of the CPU must not empty the chart of the memory. */
  async filtersOf(metric, filters, signal) {
    const applicable = new Map();
    for (const [label, values] of filters) {
      const conditions = [this.fieldCondition([metric]), `${this.tag(label)} IS NOT NULL`];
      const found = await rows(`SELECT TAGS tbname FROM ${this.from} ${where(conditions)} LIMIT 1`, signal);
      if (found.length > 0) applicable.set(label, values);
    }
    return applicable;
  }

  listCondition(label, values) {
    return anyOf([this.tagCondition(label, values), `${this.tag(label)} IS NULL`]);
  }

  async listTags(metrics, signal) {
    this.mayLackTags = false;
    const labels = [];
    for (const metric of metrics) labels.push(...await this.jsonKeys(this.fieldCondition([metric]), signal));
    return [...new Set(labels)].filter((label) => label !== metricLabel);
  }
}

/** Returns the names of the tags whose values are not the same in all series. */
function differingTags(series) {
  const names = new Set(series.flatMap((s) => [...s.tags.keys()]));
  return [...names].filter((name) => series.some((s) => s.tags.get(name) !== series[0].tags.get(name)));
}

/** Returns the names of the tags that the legend shows for these series. */
export const labelTags = (source, series) => (series.length === 1 ? source.identifyingTags(series[0].tags) : differingTags(series));

/** Labels each series with some of its tags, and sorts them. The table's name is added only if the tags are ambiguous. */
export function labelled(series, names) {
  const labels = series.map(({ tags }) => names.filter((name) => tags.has(name)).map((name) => `${name}=${tags.get(name)}`).join(', '));
  const ambiguous = new Set(labels).size < labels.length;
  return series
    .map((s, i) => ({ ...s, label: ambiguous ? `${labels[i]} ${s.table}`.trim() : labels[i] }))
    .sort((a, b) => naturalOrder(a.label, b.label));
}
