// This module defines the view, which is everything that the trends page shows, and stores it in the URL:
//
//   #trends?db=plant&table=pumps&field=flow&field=starts&rate=starts&tag.pump=3&1.db=plant&1.table=tanks&1.field=level&last=6h&hold=7d&live=1
//
// A selection is a table with its chosen fields and tags. The view itself is the selection that the lists edit. It has
// further ones in others, whose parameters start with their number.
//
// A fixed range has from and to instead of last, and is never live. A link is untrusted input: this module limits its lists and
// turns its times into numbers, and source.js quotes its names and values.

export const maxFields = 8; // of all selections together
export const maxFilters = 16;
export const maxFilterValues = 50;

const second = 1000;
const minute = 60 * second;
const hour = 60 * minute;
const day = 24 * hour;

/** The lengths of the ranges that end now, by name. */
export const recentRanges = new Map([
  ['5m', 5 * minute], ['1h', hour], ['6h', 6 * hour], ['24h', day], ['7d', 7 * day], ['30d', 30 * day], ['1y', 365 * day], ['10y', 3653 * day],
]);
const defaultRange = '1h';

/** The choices for how long the last value of a silent series stays true, by their SQL. */
export const holdTimes = new Map([['1h', hour], ['1d', day], ['7d', 7 * day], ['30d', 30 * day], ['366d', 366 * day]]);
const defaultHold = '30d';

const minRangeMs = 20;
const latestTime = Date.UTC(2262, 0); // nanosecond timestamps end in April of that year
const nightStartHour = 18;
const nightEndHour = 8;

// The host's windows of hours follow UTC. In a zone such as Asia/Kolkata, a local hour begins some minutes after those.
const hourOffsetMinutes = ((new Date().getTimezoneOffset() % 60) + 60) % 60;
const hourSQL = hourOffsetMinutes === 0 ? '1h' : `1h, ${hourOffsetMinutes}m`;

function hourAround(time) {
  const offset = hourOffsetMinutes * minute;
  const start = Math.floor((time - offset) / hour) * hour + offset;
  return { time: start, end: start + hour };
}

const dayAround = (time) => ({ time: new Date(time).setHours(0, 0, 0, 0), end: new Date(time).setHours(24, 0, 0, 0) });

const counterPeriods = {
  rate: { label: 'per second' },
  hourly: { label: 'per hour', period: { ms: hour, sql: hourSQL, around: hourAround } },
  daily: { label: 'per day', period: { ms: day, sql: '1d', around: dayAround } },
};

/**
 * The ways to show a counter, by their parameter. With a period, it gets a bar for each; around returns the bar of a time.
 * restarts means that the counter returns to 0, and counts from there.
 */
export const counters = new Map([
  ...Object.entries(counterPeriods).map(([name, way]) => [name, { ...way, restarts: false }]),
  ...Object.entries(counterPeriods).map(([name, way]) => [`${name}-from-0`, { ...way, label: `${way.label}, restarts from 0`, restarts: true }]),
]);

/** The widths of windows, as {ms, sql, label}. */
const windows = [
  [1, 'a', 'ms', [1, 2, 5, 10, 20, 50, 100, 200, 500]],
  [second, 's', 's', [1, 2, 5, 10, 15, 30]],
  [minute, 'm', 'min', [1, 2, 5, 10, 15, 30]],
  [hour, 'h', 'h', [1, 2, 3, 6, 12]],
  [day, 'd', 'd', [1, 2, 7, 14, 30, 90, 365]],
].flatMap(([ms, unit, label, counts]) => counts.map((n) => ({ ms: n * ms, sql: `${n}${unit}`, label: `${n} ${label}` })));
const minWindowPixels = 1.5;

/** Returns the narrowest window that can be seen in a chart of this width. */
export const windowFor = ({ from, to }, pixels) => windows.find((w) => (w.ms * pixels) / (to - from) >= minWindowPixels) ?? windows.at(-1);

/** Returns the range between two times in Unix milliseconds, or undefined if one is NaN or they are out of order. */
export function fixedRange(start, end) {
  if (!(start < end)) return undefined;
  const from = Math.min(Math.max(Math.floor(start), 0), latestTime - minRangeMs);
  const to = Math.min(Math.max(Math.ceil(end), from + minRangeMs), latestTime);
  return { from, to };
}

/** Returns the range from yesterday evening to this morning. */
export function lastNight() {
  const yesterday = new Date();
  yesterday.setDate(yesterday.getDate() - 1);
  return fixedRange(yesterday.setHours(nightStartHour, 0, 0, 0), new Date().setHours(nightEndHour, 0, 0, 0));
}

/** Identifies the table of a selection. */
export const tableKey = ({ database, table }) => JSON.stringify([database, table]);

/** Returns the view in which the lists edit this table. All charts stay. */
export function selectTable(view, database, table) {
  const { others, range, hold, live, ...current } = view;
  const all = [...others, current].filter((selection) => selection.fields.length > 0);
  const empty = { database, table, fields: [], modes: new Map(), filters: new Map() };
  const chosen = all.find((selection) => tableKey(selection) === tableKey(empty)) ?? empty;
  return { ...chosen, others: all.filter((selection) => selection !== chosen), range, hold, live };
}

/** modes maps a field to a key of counters, and filters a tag to its chosen values. */
function parseSelection(params, prefix, fieldLimit) {
  const list = (name, limit) => [...new Set(params.getAll(prefix + name))].slice(0, limit);
  const tagPrefix = `${prefix}tag.`;
  const tags = [...new Set(params.keys())].filter((key) => key.startsWith(tagPrefix)).map((key) => key.slice(tagPrefix.length));
  return {
    database: params.get(`${prefix}db`) ?? '',
    table: params.get(`${prefix}table`) ?? '',
    fields: list('field', fieldLimit),
    modes: new Map([...counters.keys()].flatMap((mode) => list(mode, maxFields).map((field) => [field, mode]))),
    filters: new Map(tags.slice(0, maxFilters).map((tag) => [tag, list(`tag.${tag}`, maxFilterValues)])),
  };
}

/** Returns the number of charts that can be added to these selections. */
export const chartsLeft = (selections) => maxFields - selections.flatMap((selection) => selection.fields).length;

/** Returns the view of a URL's hash. Its range is {last}, a key of recentRanges, or {from, to}. Its hold is a key of holdTimes. */
export function parseView(hash) {
  const params = new URLSearchParams(hash.replace(/^[^?]*/, ''));
  const selections = [parseSelection(params, '', maxFields)];
  for (let n = 1; n <= maxFields; n++) {
    const other = parseSelection(params, `${n}.`, chartsLeft(selections));
    const isNew = !selections.map(tableKey).includes(tableKey(other));
    if (isNew && other.fields.length > 0) selections.push(other);
  }
  const last = recentRanges.has(params.get('last')) ? params.get('last') : defaultRange;
  const fixed = fixedRange(Date.parse(params.get('from')), Date.parse(params.get('to')));
  return {
    ...selections[0],
    others: selections.slice(1),
    range: fixed ?? { last },
    hold: holdTimes.has(params.get('hold')) ? params.get('hold') : defaultHold,
    live: params.has('live') && !fixed,
  };
}

/**
 * Reports whether a hash has more fields or tag values than its view can have.
 *
 * @param {string} hash
 * @returns {boolean}
 */
export function exceedsLimits(hash) {
  const choicesIn = (/** @type {string} */ text) =>
    new Set([...new URLSearchParams(text.replace(/^[^?]*/, ''))].filter(([key]) => /^(\d+\.)?(field$|tag\.)/.test(key)).map(String)).size;
  return choicesIn(hash) > choicesIn(viewHash(parseView(hash)));
}

/** Returns the hash of a view. Only database and table are required. */
export function viewHash({ others = [], range, hold = defaultHold, live, ...current }) {
  const params = new URLSearchParams();
  [current, ...others].forEach(({ database, table, fields = [], modes, filters = [] }, n) => {
    if (!table) return;
    const append = (name, value) => params.append(n > 0 ? `${n}.${name}` : name, value);
    append('db', database);
    append('table', table);
    for (const field of fields) {
      append('field', field);
      if (modes?.get(field)) append(modes.get(field), field);
    }
    for (const [tag, values] of filters) values.forEach((value) => append(`tag.${tag}`, value));
  });
  if (range?.last) {
    params.set('last', range.last);
  } else if (range) {
    params.set('from', new Date(range.from).toISOString());
    params.set('to', new Date(range.to).toISOString());
  }
  if (hold !== defaultHold) params.set('hold', hold);
  if (live) params.set('live', 1);
  return `#trends?${params.toString().replaceAll('%3A', ':')}`;
}
