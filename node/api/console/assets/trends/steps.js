// This module turns what the host has computed about a counter into the points of a chart. It does no I/O.
//
// A step is the change from one reading to the next. It is spread evenly over the time between the two, as INCREASE does.
// A step that falls is unknown. Times are in Unix milliseconds, and rates are per second.

/** @typedef {{from: number, to: number}} Span */
/** @typedef {{time: number, value: number}} Reading */
/** @typedef {{time: number, end: number, increase: number, count: number}} Window */
/** @typedef {{time: number, end: number, mean: number, min: number, max: number, last: number, count: number}} Point */
/** @typedef {Span & {min: number, max: number, last: number}} Rates the rates of consecutive steps */
/** @typedef {{start: string, end: string, reading: number, change: number}} Step its times are exact, as the host prints them */
/** @typedef {{around: (time: number) => {time: number, end: number}}} Period */

const exactDigits = 15; // of a DOUBLE; the others are rounding errors

/** @param {number} n */
const rounded = (n) => Number(n.toPrecision(exactDigits));

/** @type {(a: Span, b: Span) => number} */
const overlapMs = (a, b) => Math.max(Math.min(a.to, b.to) - Math.max(a.from, b.from), 0);

/** @type {(time: number, end: number, value: number, count: number) => Point} */
const flat = (time, end, value, count) => ({ time, end, mean: value, min: value, max: value, last: value, count });

/**
 * Tells the resets of a counter from false zeros, as a restarted gateway sends them. A 0 is false if the counter then
 * continues where it was: 5658, 0, 5670. It is true if the counter starts again: 5658, 0, 13.
 *
 * @param {Step[]} steps those that fall or that leave 0, in time order
 * @returns {{falls: Step[], zeros: string[]}} zeros has the times of the first and the last 0 of each reset
 */
export function findFalls(steps) {
  const falls = [];
  const zeros = [];
  let toZero;
  for (const step of steps) {
    if (step.reading === 0) {
      toZero = step;
      continue;
    }
    if (toZero && step.reading < -toZero.change) {
      falls.push(toZero);
      zeros.push(toZero.end, step.start);
    }
    if (step.change < 0) falls.push(step);
    toZero = undefined;
  }
  return { falls, zeros };
}

/**
 * Returns the rate of each window. It divides by the known time only, or the first and the last window would be too low.
 *
 * @param {Window[]} windows in time order
 * @param {{range: Span, readings: Span, falls: Span[], rates: Rates[]}} series readings lasts from the first reading to the last
 * @returns {Point[]}
 */
export function ratePoints(windows, { range, readings, falls, rates }) {
  let next = 0; // the first of rates that has not ended before the window
  return windows.flatMap((window) => {
    const time = Math.max(window.time, readings.from);
    const known = { from: Math.max(time, range.from), to: Math.min(window.end, readings.to, range.to) };
    const knownMs = falls.reduce((ms, fall) => ms - overlapMs(fall, known), known.to - known.from);
    if (knownMs <= 0) return [];
    const point = flat(time, known.to, rounded(1000 * window.increase / knownMs), window.count);

    while (rates[next]?.to <= known.from) next++;
    let end = next;
    while (rates[end]?.from < known.to) end++;
    const within = rates.slice(next, end);
    if (within.length === 0) return [point];

    const min = rounded(Math.min(...within.map((rate) => rate.min)));
    const max = rounded(Math.max(...within.map((rate) => rate.max)));
    const mean = Math.min(Math.max(point.mean, min), max); // the times were rounded to milliseconds
    return [{ ...point, mean, min, max, last: rounded(rates[end - 1].last) }];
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
