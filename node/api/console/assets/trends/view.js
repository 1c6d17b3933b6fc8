// This module defines the view, which is everything that the trends page shows, and stores it in the URL:
//
//   #trends?db=plant&table=pumps&field=flow&field=starts&rate=starts&tag.pump=3&last=6h&live=1
//
// A fixed range has from and to instead of last. A link is untrusted input: this module limits its lists and
// turns its times into numbers, and source.js quotes its names and values.

export const maxFields = 8;
export const maxFilters = 16;
export const maxFilterValues = 50;

const second = 1000;
const minute = 60 * second;
const hour = 60 * minute;
const day = 24 * hour;

/** The lengths of the ranges that end now, by name. */
export const recentRanges = new Map([['5m', 5 * minute], ['1h', hour], ['6h', 6 * hour], ['24h', day], ['7d', 7 * day], ['30d', 30 * day]]);
const defaultRange = '1h';
const minRangeMs = 20;
const latestTime = Date.UTC(2262, 0); // nanosecond timestamps end in April of that year
const nightStartHour = 18;
const nightEndHour = 8;

/** The widths of windows, as {ms, sql, label}. */
const windows = [
  [1, 'a', 'ms', [1, 2, 5, 10, 20, 50, 100, 200, 500]],
  [second, 's', 's', [1, 2, 5, 10, 15, 30]],
  [minute, 'm', 'min', [1, 2, 5, 10, 15, 30]],
  [hour, 'h', 'h', [1, 2, 3, 6, 12]],
  [day, 'd', 'd', [1, 2, 7, 30, 365]],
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

/**
 * Returns the view of a URL's hash. rates are those of the fields that are drawn as a change per second.
 * filters maps a tag to its chosen values. range is {last}, a key of recentRanges, or {from, to}.
 */
export function parseView(hash) {
  const params = new URLSearchParams(hash.replace(/^[^?]*/, ''));
  const list = (name, limit) => [...new Set(params.getAll(name))].slice(0, limit);
  const tagKeys = [...new Set(params.keys())].filter((key) => key.startsWith('tag.')).slice(0, maxFilters);
  const last = recentRanges.has(params.get('last')) ? params.get('last') : defaultRange;
  return {
    database: params.get('db') ?? '',
    table: params.get('table') ?? '',
    fields: list('field', maxFields),
    rates: list('rate', maxFields),
    filters: new Map(tagKeys.map((key) => [key.slice('tag.'.length), list(key, maxFilterValues)])),
    range: fixedRange(Date.parse(params.get('from')), Date.parse(params.get('to'))) ?? { last },
    live: params.has('live'),
  };
}

/** Returns the hash of a view. Only database and table are required. */
export function viewHash({ database, table, fields = [], rates = [], filters = [], range, live }) {
  const params = new URLSearchParams(table ? { db: database, table } : {});
  for (const field of fields) params.append('field', field);
  for (const field of rates) params.append('rate', field);
  for (const [tag, values] of filters) values.forEach((value) => params.append(`tag.${tag}`, value));
  if (range?.last) {
    params.set('last', range.last);
  } else if (range) {
    params.set('from', new Date(range.from).toISOString());
    params.set('to', new Date(range.to).toISOString());
  }
  if (live) params.set('live', 1);
  return `#trends?${params.toString().replaceAll('%3A', ':')}`;
}
