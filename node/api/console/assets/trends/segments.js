// This module turns the windows of a series into what a chart draws. It does no I/O.
//
// There is one rule: a value applies until the next one, or until the hold time ends. Where no regular sample confirms it, it is "held", and
// is drawn faintly. The rows cannot show whether such a value was unchanged, or its sender was down.
//
// A point is a window with a mean: {time, end, mean, min, max, last, count}. A segment is a point with values, or the time
// between two, whose count is 0. A held segment also has heldSince. Booleans are 0 and 1.
// exactLast is last as a text, if it is an integer that a number cannot hold. standIns lists those of min, max and last that
// are unknown. They have a value for drawing, which must not be printed.

const gapFactor = 1.5;
const minRegularValues = 5;
const maxJitter = 0.25; // of the sampling interval
const minPunctualShare = 0.75;

const median = (numbers) => numbers.toSorted((a, b) => a - b)[(numbers.length - 1) >> 1];
const distances = (list) => list.slice(1).map(({ time }, i) => time - list[i].time);
export const addTo = (map, key, amount) => map.set(key, (map.get(key) ?? 0) + amount);

/** Returns the fixed interval of values, a list of {time, value}, or undefined if they have none. */
export function samplingInterval(values, kind) {
  if (values.length < minRegularValues) return undefined;
  const repeats = values.some(({ value }, i) => value === values[i - 1]?.value);
  if (kind !== 'number' && !repeats) return undefined;
  const all = distances(values);
  const usual = median(all);
  const punctual = all.filter((distance) => Math.abs(distance - usual) <= maxJitter * usual);
  return punctual.length >= minPunctualShare * all.length ? usual : undefined;
}

/** Gives each point the share of its time that each text had. text is the value before the points, and changes lists {time, value}. */
export function addShares(points, text, changes, range) {
  let next = 0;
  for (const point of points) {
    let since = Math.max(point.time, range.from);
    const end = Math.min(point.end, range.to);
    const durations = new Map();
    const advance = (time) => {
      if (text !== undefined && time > since) addTo(durations, text, time - since);
      since = Math.max(since, time);
    };
    for (; changes[next]?.time < end; next++) {
      advance(changes[next].time);
      text = changes[next].value;
    }
    advance(end);
    const total = [...durations.values()].reduce((sum, ms) => sum + ms, 0);
    if (total > 0) point.shares = [...durations].map(([state, ms]) => [state, ms / total]);
  }
}

/**
 * Returns the segments of a series up to the end of the range. A value is held for at most holdMs, which may be 0.
 * An empty window does not make a value held by itself, because a window may be shorter than the sampling interval.
 */
export function segmentsOf({ points: all, first, prior, samplingMs }, range, holdMs) {
  const holds = holdMs > 0;
  const points = all.filter((point) => point.count > 0);
  const raw = points.filter((point) => !point.isSummary);
  const usualMs = Math.max(median(distances(raw)) / median(raw.map((point) => point.count)), samplingMs ?? 0);
  const confirmedMs = samplingMs !== undefined || !holds ? gapFactor * usualMs : 0;
  const segments = [];
  function hold({ last: value, exactLast }, since, next = range.to) {
    const until = holds ? Math.min(next, since + holdMs) : next;
    const time = Math.max(since, range.from);
    if (until <= time) return;
    const segment = { time, end: until, mean: value, min: value, max: value, last: value, exactLast, count: 0 };
    if (until - since <= confirmedMs) segments.push(segment);
    else if (holds) segments.push({ ...segment, heldSince: since });
  }
  if (prior && holds) hold({ last: prior.value }, prior.time, points[0]?.time);
  points.forEach((point, i) => {
    const next = points[i + 1]?.time;
    const end = Math.min(point.end, next ?? Math.max(range.to, point.time + 1));
    const time = i === 0 && !prior ? Math.max(point.time, first?.time ?? 0) : point.time; // a new series begins within a window
    segments.push({ ...point, time, end });
    hold(point, end, next);
  });
  return segments;
}

/** Returns how long a series has had no raw value at a time, or 0 if the next one is not overdue. */
export function silenceAt({ lastTime, samplingMs = 0 }, time) {
  return time - lastTime > gapFactor * samplingMs ? time - lastTime : 0;
}

/** Returns the states of a segment as a list of [state, share of its time]. Of texts that were not weighed, only the last is known. */
export function sharesOf({ shares, mean, min, max, last }) {
  if (typeof last !== 'number') return shares ?? [[last, 1]];
  const isMixed = min !== max || !Number.isInteger(mean);
  return isMixed ? [[0, 1 - mean], [1, mean]] : [[mean, 1]];
}
