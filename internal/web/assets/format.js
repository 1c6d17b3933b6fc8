// This module formats values for display. Times are in the browser's time zone.

const precise = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const grouped = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });
const isoLike = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium' });

/** The name of the time zone of all pages, such as Europe/Berlin. A browser that knows no name reports an offset or Etc/Unknown. */
export const zone = isoLike.resolvedOptions().timeZone ?? 'Etc/Unknown';
export const zoneNote = `Times are in ${zone}, the time zone of this browser.`;

export const number = (n) => grouped.format(n);
export const count = (n, noun) => `${number(n)} ${noun}${n === 1 ? '' : 's'}`;
export const time = (at) => isoLike.format(new Date(at));

/** Formats a size with decimal units. */
export function bytes(n) {
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'];
  const power = Math.min(Math.floor(Math.log10(Math.max(n, 1)) / 3), units.length - 1);
  return `${precise.format(n / 1000 ** power)} ${units[power]}`;
}

/** Formats a duration, given in milliseconds. */
export function duration(ms) {
  if (ms < 1000) return `${precise.format(ms)} ms`;
  if (ms < 120e3) return `${precise.format(ms / 1000)} s`;
  return ms < 7200e3 ? `${number(ms / 60e3)} min` : `${number(ms / 3600e3)} h`;
}

/** Returns at most length characters of a text, and marks the omission of the rest. */
export const clipped = (text, length) => (text.length > length ? `${text.slice(0, length)}…` : text);

/** Formats the time between two dates. Both should come from the server, as the browser's clock may be wrong. */
export function elapsed(from, to) {
  const seconds = Math.max(0, new Date(to) - new Date(from)) / 1000;
  const [size, unit] = [[86400, 'days'], [3600, 'h'], [60, 'min']].find(([size]) => seconds >= 2 * size) ?? [1, 's'];
  return `${Math.floor(seconds / size)} ${unit}`;
}

/** Joins the first few names, and counts the rest. */
export function list(names, limit = 4) {
  return names.slice(0, limit).join(', ') + (names.length > limit ? ` and ${names.length - limit} more` : '');
}
