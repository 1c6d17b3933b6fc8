// This module writes and runs all SQL of the trends page. A source is a table with fields and tags. In the
// table of Prometheus remote write, the fields are the names of the metrics, and the tags are their labels.
//
// Names and values may come from a link. Each one enters a statement through quoteName or quoteString.

import { execute, quoteName, quoteString } from '../api.js';

export const maxListed = 100;
export const maxLines = 12;
const maxSampledSeries = 200; // for the keys of a JSON tag
const timeoutMs = 120000;

const valueType = /INT|FLOAT|DOUBLE|BOOL/;
const binaryType = /VARBINARY|GEOMETRY|BLOB/;
const generatedName = /^t_[0-9a-f]{32}$/; // of a collector's child table
const remoteWriteTable = /^metrics(__remote_write)?$/;
const metricLabel = '__name__';
const counterSuffix = /_(total|count|sum|bucket)$/;

/** Compares texts so that pump2 precedes pump10. */
export const naturalOrder = new Intl.Collator('en', { numeric: true }).compare;

/** Runs a statement until signal is aborted, and returns the REST response. */
export const run = (statement, signal) => execute(statement, AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)]));

const rows = async (statement, signal) => (await run(statement, signal)).data;
const firstColumn = async (statement, signal) => (await rows(statement, signal)).map(([value]) => String(value));
const timeLiteral = (ms) => quoteString(new Date(ms).toISOString());
const anyOf = (conditions) => (conditions.length > 1 ? `(${conditions.join(' OR ')})` : conditions[0]);
const searchWords = (search) => search.split(/\s+/).filter(Boolean);

/** Returns a WHERE clause with those of the conditions that are not false, or nothing. */
function where(...conditions) {
  const present = conditions.flat().filter(Boolean);
  return present.length > 0 ? `WHERE ${present.join('\n  AND ')}` : '';
}

/**
 * Returns the conditions that a text contains each word of search. LIKE cannot escape a backslash, and it ignores
 * the case of letters outside ASCII only in an NCHAR.
 */
const contains = (text, search) => searchWords(search).map((word) =>
  `CAST(${text} AS NCHAR(1024)) LIKE ${quoteString(`%${word.replace(/[%_]/g, '\\$&').replace(/\\(?![%_])/g, '_')}%`)}`);

/** Returns the host's time in Unix milliseconds. The browser's clock may be wrong. */
export const serverTime = async (signal) => Date.parse((await firstColumn('SELECT NOW', signal))[0]);

export const listDatabases = async (signal) => (await firstColumn('SHOW DATABASES', signal)).sort(naturalOrder);

/**
 * Returns more than maxListed tables as {database, table, label}, or all that match. An empty database means all.
 * Child tables are listed only if nothing else matches: there may be millions, but an account may have a grant on just one.
 */
export async function listTables(database, search, signal) {
  const list = (view, name, ...conditions) => rows(`SELECT db_name, ${name} FROM information_schema.${view}
    ${where(database && `db_name = ${quoteString(database)}`, contains(`CONCAT(db_name, '.', ${name})`, search), conditions)}
    LIMIT ${maxListed + 1}`, signal);
  const superTables = await list('ins_stables', 'stable_name');
  let found = [...superTables, ...await list('ins_tables', 'table_name', 'stable_name IS NULL')];
  if (found.length === 0) found = await list('ins_tables', 'table_name');
  return found.map(([database, table], i) => {
    const mayHoldMetrics = i < superTables.length && remoteWriteTable.test(table);
    return { database, table, mayHoldMetrics };
  });
}

async function describe(from, signal) {
  return (await rows(`DESCRIBE ${from}`, signal)).map(([name, type, , note]) => ({ name, type, isTag: note === 'TAG' }));
}

/** Returns the source for a table. */
export async function openSource(database, table, signal) {
  const from = `${quoteName(database)}.${quoteName(table)}`;
  const columns = await describe(from, signal);
  if (columns[0].type !== 'TIMESTAMP') throw new Error(`${database}.${table} is not a time series. Choose another measurement.`);
  const has = (name, type) => columns.some((c) => c.name === name && c.type === type);
  const holdsMetrics = remoteWriteTable.test(table) && has('labels', 'JSON') && has('v', 'DOUBLE');
  return holdsMetrics ? new MetricSource(from, columns) : new Source(from, columns);
}

/** A plain table, a child table or a super table. Its list methods return more than maxListed texts, or all that match. */
class Source {
  fieldNoun = 'field';
  schema; // a text that changes when the columns change
  #fields; // the type of each field, by name
  #tags; // the type of each tag, by name
  #jsonTag; // as SQL; a JSON tag is the only tag, and its keys count as tags

  constructor(from, columns) {
    this.from = from;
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
    this.#fields = types(columns.filter((c) => !c.isTag && valueType.test(c.type)));
    this.#tags = types(columns.filter((c) => c.isTag && !binaryType.test(c.type)));
    this.#jsonTag = json && quoteName(json.name);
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

  isBoolean(field) {
    return this.#fields.get(field) === 'BOOL';
  }

  /** Returns the SQL for the column that holds a field. */
  column(field) {
    if (!this.#fields.has(field)) throw new Error(`This table has no numeric field ${field}. Clear it in the list of fields.`);
    return quoteName(field);
  }

  /** Returns the condition for the series that may have one of the fields, or false if all may. */
  fieldCondition() {
    return false;
  }

  /** Returns the filters that apply to a field. */
  async filtersOf(_field, filters) {
    return filters;
  }

  /** Returns the tags of the fields. The name of a child table counts as the tag tbname. */
  async listTags(fields, signal) {
    if (this.#jsonTag) return [...await this.jsonKeys(false, signal), 'tbname'];
    return this.#tags.size > 0 ? [...new Set([...this.#tags.keys(), 'tbname'])] : [];
  }

  /** Returns the keys of the JSON tag in a sample of the series that meet a condition. */
  async jsonKeys(condition, signal) {
    const sample = await rows(`SELECT TAGS ${this.#jsonTag} FROM ${this.from} ${where(condition)} LIMIT ${maxSampledSeries}`, signal);
    return [...new Set(sample.flatMap(([object]) => Object.keys(object ?? {})))].sort(naturalOrder);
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

  #conditions(field, filters) {
    return [this.fieldCondition([field]), ...[...filters].map(([name, values]) => this.tagCondition(name, values))];
  }

  /** Returns the time of the newest value of a field in Unix milliseconds, or NaN if it has none. */
  async newest(field, filters, signal) {
    const conditions = [...this.#conditions(field, filters), `${this.column(field)} IS NOT NULL`];
    return Date.parse((await firstColumn(`SELECT LAST(${this.time}) FROM ${this.from} ${where(conditions)}`, signal))[0]);
  }

  /**
   * Finds the first maxLines series that have a value in the range, and returns {series, truncated, statement}.
   * A series is {table, label}. The statement returns, for each series and window, the start, the mean, the minimum,
   * the maximum, the number of values and the table, followed by the tags of the labels.
   */
  async plan({ field, rate, filters, range, interval }, signal) {
    const column = this.column(field);
    const conditions = [`${this.time} >= ${timeLiteral(range.from)} AND ${this.time} < ${timeLiteral(range.to)}`, ...this.#conditions(field, filters)];
    const tagColumns = [...this.#tags.keys()].map(quoteName);
    const found = await rows(`SELECT ${['tbname', ...tagColumns].join(', ')} FROM ${this.from} ${where(conditions, `${column} IS NOT NULL`)}
      PARTITION BY tbname SLIMIT ${maxLines + 1} LIMIT 1`, signal);
    const series = found.slice(0, maxLines).map(([table, ...values]) => ({ table, tags: this.#tagsOf(values) }));
    const truncated = found.length > maxLines;
    const omitsTables = truncated || (series.length > 0 && await this.#hasManyTables(field, filters, signal));
    if (omitsTables) conditions.push(this.tagCondition('tbname', series.map((s) => s.table)));

    const shownTags = series.length === 1 ? identifyingTags(series[0]) : differingTags(series);
    let value = this.isBoolean(field) ? `CAST(${column} AS INT)` : column;
    let input = `${this.from}\n${where(conditions)}`;
    let table = 'tbname';
    if (rate) { // A decrease is the reset of a counter, and is ignored.
      const items = [`DERIVATIVE(${value}, 1s, 1) AS _rate`, 'tbname AS _table', ...(this.#jsonTag ? tagColumns : shownTags.map(quoteName))];
      input = `(SELECT ${items.join(', ')} FROM ${input}\nPARTITION BY tbname)`;
      value = '_rate';
      table = '_table';
    }
    const keys = [table, ...shownTags.map((name) => this.tag(name))].join(', ');
    const statement = `SELECT _wstart AS time, AVG(${value}) AS mean, MIN(${value}) AS minimum, MAX(${value}) AS maximum, COUNT(${value}) AS samples,
  ${keys}\nFROM ${input}\nPARTITION BY ${keys} INTERVAL(${interval.sql})`;
    return { series: labelled(series, shownTags), truncated, statement };
  }

  /** Reports whether more tables pass the filters than a chart has lines. A statement would read those that lack the field, too. */
  async #hasManyTables(field, filters, signal) {
    if (this.#tags.size === 0) return false;
    const tables = await rows(`SELECT TAGS tbname FROM ${this.from} ${where(this.#conditions(field, filters))} LIMIT ${maxLines + 1}`, signal);
    return tables.length > maxLines;
  }

  /** Returns the tags that are not NULL as a map of texts. */
  #tagsOf(values) {
    const entries = this.#jsonTag ? Object.entries(values[0] ?? {}) : [...this.#tags.keys()].map((name, i) => [name, values[i]]);
    return new Map(entries.filter(([, value]) => value !== null).map(([name, value]) => [name, String(value)]));
  }
}

/** The table of Prometheus remote write. Its metrics differ in their labels. */
class MetricSource extends Source {
  fieldNoun = 'metric';

  listFields(search, signal) {
    return this.distinct(metricLabel, [], search, signal);
  }

  /** Follows the naming conventions of Prometheus, because the type of a metric is not stored. */
  isCounter(metric) {
    return counterSuffix.test(metric);
  }

  column() {
    return 'v';
  }

  fieldCondition(metrics) {
    return metrics.length > 0 && this.tagCondition(metricLabel, metrics);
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

const identifyingTags = ({ tags }) => [...tags.keys()].filter((name) => name !== metricLabel);

/** Labels each series with some of its tags, and sorts them. The table's name is added only if the tags are ambiguous. */
function labelled(series, names) {
  const labels = series.map(({ tags }) => names.filter((name) => tags.has(name)).map((name) => `${name}=${tags.get(name)}`).join(', '));
  const ambiguous = new Set(labels).size < labels.length;
  return series
    .map(({ table }, i) => ({ table, label: ambiguous ? `${labels[i]} ${table}`.trim() : labels[i] }))
    .sort((a, b) => naturalOrder(a.label, b.label));
}
