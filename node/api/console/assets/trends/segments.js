// This module turns the windows of a series into what a chart draws. It does no I/O.
//
// There is one rule: a value applies until the next one. Where no regular sample confirms it, it is "held", and
// is drawn faintly. The rows cannot show whether such a value was unchanged, or its sender was down.
//
// A point is a window with values: {time, end, mean, min, max, last, count}. A segment is a point, or the time
// between two, whose count is 0. A held segment also has heldSince. Booleans are 0 and 1.

const gapFactor = 1.5;
const minRegularValues = 5;
const maxJitter = 0.25; // of the sampling interval
const minPunctualShare = 0.75;
const maxIncompleteShare = 0.1; // of the windows of regular samples, as at the edges of an outage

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

/** Reports whether a series is sent on change, either instead of regular samples or between them. */
export function reportsChanges({ points, samplingMs }) {
  if (samplingMs === undefined) return true;
  const raw = points.filter((point) => !point.isSummary);
  const expected = ({ time, end }) => (end - time) / samplingMs;
  const hasExtraValues = raw.some((point) => point.count > Math.ceil((1 + maxJitter) * expected(point)));
  const incomplete = raw.filter((point) => point.count < Math.floor((1 - maxJitter) * expected(point)));
  return hasExtraValues || incomplete.length > maxIncompleteShare * raw.length;
}

/** Gives each point the mean over its time, or the share of it that each text had. earlier is the value before the points. */
export function weighByTime(points, earlier, values, range, kind) {
  let next = 0;
  points.forEach((point, i) => {
    const before = i > 0 ? points[i - 1].last : earlier;
    let value = before;
    let since = Math.max(point.time, range.from);
    const end = Math.min(point.end, range.to);
    if (since >= end) return;
    const durations = new Map();
    const advance = (time) => {
      if (value !== undefined && time > since) addTo(durations, value, time - since);
      since = time;
    };
    for (; values[next]?.time < end; next++) {
      advance(values[next].time);
      value = values[next].value;
    }
    point.lastTime = since;
    advance(end);
    const total = [...durations.values()].reduce((sum, ms) => sum + ms, 0);
    const shares = [...durations].map(([state, ms]) => [state, ms / total]);
    if (kind === 'text') {
      point.shares = shares;
      return;
    }
    const held = [...durations.keys()].filter((number) => point.isSummary || number === before); // a summary may lack its extremes
    point.min = Math.min(point.min, ...held);
    point.max = Math.max(point.max, ...held);
    const mean = shares.reduce((sum, [number, share]) => sum + number * share, 0);
    point.mean = Math.min(Math.max(mean, point.min), point.max); // despite rounding errors
  });
}

/**
 * Returns the segments of a series up to the end of the range. Without holds, the held ones are left out.
 * An empty window does not make a value held by itself, because a window may be shorter than the sampling interval.
 */
export function segmentsOf({ points, first, prior, samplingMs }, range, holds) {
  const raw = points.filter((point) => !point.isSummary);
  const usualMs = Math.max(median(distances(raw)) / median(raw.map((point) => point.count)), samplingMs ?? 0);
  const confirmedMs = samplingMs !== undefined || !holds ? gapFactor * usualMs : 0;
  const segments = [];
  function hold(value, since, until = range.to, heldSince = since) {
    const time = Math.max(since, range.from);
    if (until <= time) return;
    const segment = { time, end: until, mean: value, min: value, max: value, last: value, count: 0 };
    if (until - since <= confirmedMs) segments.push(segment);
    else if (holds) segments.push({ ...segment, heldSince });
  }
  if (prior && holds) hold(prior.value, prior.time, points[0]?.time);
  points.forEach((point, i) => {
    const next = points[i + 1]?.time;
    const end = Math.min(point.end, next ?? Math.max(range.to, point.time + 1));
    const time = i === 0 && !prior ? Math.max(point.time, first?.time ?? 0) : point.time; // a new series begins within a window
    segments.push({ ...point, time, end });
    hold(point.last, end, next, point.lastTime);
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
