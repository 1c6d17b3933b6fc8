// This module turns what the host has computed about a counter into the points of a chart. It does no I/O.
//
// The host computes each step with INCREASE, except for the one between two layers, which no statement can see.
// Times are in Unix milliseconds, and rates are per second.

/** @typedef {{from: number, to: number}} Span */
/** @typedef {{time: number, value: number}} Reading */
/** @typedef {{time: number, end: number, increase: number, count: number}} Window */
/** @typedef {{time: number, end: number, mean: number, min: number, max: number, last: number, count: number}} Point */
/** @typedef {{around: (time: number) => {time: number, end: number}}} Period */

const exactDigits = 15; // of a DOUBLE; the others are rounding errors

/** @param {number} n */
const rounded = (n) => Number(n.toPrecision(exactDigits));

/** @type {(a: Span, b: Span) => number} */
const overlapMs = (a, b) => Math.max(Math.min(a.to, b.to) - Math.max(a.from, b.from), 0);

/** @type {(time: number, end: number, value: number, count: number) => Point} */
const flat = (time, end, value, count) => ({ time, end, mean: value, min: value, max: value, last: value, count });

/**
 * Returns the rate of each window. It divides only by the time between the readings, or the first and the last window would be too low.
 *
 * @param {Window[]} windows in time order
 * @param {Span} range
 * @param {Span} readings lasts from the first reading to the last
 * @returns {Point[]}
 */
export function ratePoints(windows, range, readings) {
  return windows.flatMap((window) => {
    const [time, end] = [Math.max(window.time, readings.from), Math.min(window.end, readings.to, range.to)];
    const knownMs = Math.round(1000 * (end - Math.max(time, range.from))) / 1000; // a time is exact only to a microsecond
    return knownMs > 0 ? [flat(time, end, rounded(1000 * window.increase / knownMs), window.count)] : [];
  });
}

/**
 * Returns the points for a step between two layers, which no statement sees: a bar for each period, or else one rate.
 *
 * @param {Reading} earlier
 * @param {Reading} later not lower than earlier
 * @param {Span} range
 * @param {Period} [period]
 * @returns {Point[]}
 */
export function bridge(earlier, later, range, period) {
  const perMs = (later.value - earlier.value) / (later.time - earlier.time);
  const shown = { from: Math.max(earlier.time, range.from), to: Math.min(later.time, range.to) };
  if (shown.from >= shown.to) return [];
  if (!period) return [flat(shown.from, shown.to, rounded(1000 * perMs), 0)];

  const bars = [];
  for (let bar = period.around(shown.from); bar.time < shown.to; bar = period.around(bar.end)) {
    bars.push(flat(bar.time, bar.end, perMs * overlapMs({ from: bar.time, to: bar.end }, shown), 0));
  }
  return bars;
}

/** @type {(windows: Window[]) => Point[]} */
export const barPoints = (windows) => windows.map(({ time, end, increase, count }) => flat(time, end, increase, count));

/**
 * Adds up the bars that several layers have for one period.
 *
 * @param {Point[]} bars in time order
 * @returns {Point[]}
 */
export function mergeBars(bars) {
  return [...Map.groupBy(bars, (bar) => bar.time).values()].map((parts) => {
    const total = parts.reduce((sum, part) => sum + part.mean, 0);
    return flat(parts[0].time, parts[0].end, rounded(total), parts.reduce((sum, part) => sum + part.count, 0));
  });
}
