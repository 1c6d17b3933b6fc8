// This module turns what the host has computed about a counter into the points of a chart. It does no I/O.
//
// The host computes each step with INCREASE. Times are in Unix milliseconds, and rates are per second.

/** @typedef {{from: number, to: number}} Span */
/** @typedef {{time: number, value: number}} Reading */
/** @typedef {{time: number, end: number, increase: number, count: number}} Window */
/** @typedef {{time: number, end: number, mean: number, min: number, max: number, last: number, count: number}} Point */

const exactDigits = 15; // of a DOUBLE; the others are rounding errors

/** @param {number} n */
const rounded = (n) => Number(n.toPrecision(exactDigits));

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
