// This module loads the lines of one chart. It reads each series backwards through the layers (layer.js), until it
// has the value before the range.
//
// Invariant: a coarser layer supplies only what is older than all values of the finer ones, so nothing counts twice.
//
// A series is {table, tags, label, points, first, prior, lastTime, samplingMs, parts}. first is its oldest value in the range so far, and
// prior the last one before the range. Both are {time, value}. lastTime is that of its last raw value up to the end of the range.
// samplingMs is set if the samples are regular.
// parts maps each layer to what it has supplied: {table, points}, and first as it was before that layer.

import { completeUntil } from '../api.js';
import { layersOf } from './layer.js';
import { addShares, samplingInterval, segmentsOf, silenceAt } from './segments.js';
import { labelled, labelTags, maxLines } from './source.js';

const probedValues = 20; // show whether a series is regular
const maxTextRows = 20e6; // take the host a few seconds
const maxChanges = 50000; // about 4 MB
const maxBars = 4000;

/**
 * Returns {lines, tags, truncated, statements, summaries, failure, newest, fallen} for a request, which is {field, filters, counter, range,
 * interval, hold, now}. A line is a series with segments, silenceMs and holds, and tags are those in the labels. summaries are the layers that were
 * used besides the raw rows, as {layer, until}. newest is the time of the newest value, and is set only if none is in the range.
 * failure is that of layersOf. fallen lists the starts of the bars in which a counter has decreased.
 */
export async function loadLines(source, request, signal) {
  const { field, counter, now } = request;
  const period = counter?.period;
  const range = period ? wholePeriods(request.range, period) : request.range;
  const holdMs = source.holdsValues && !counter ? request.hold.ms : 0;
  const { layers: all, failure } = await layersOf(source, request, signal);
  const layers = all.filter((layer) => !period || layer.windowMs <= period.ms);
  const found = await findSeries(layers, range, holdMs);
  const tags = labelTags(found.slice(0, maxLines));
  const series = labelled(found.slice(0, maxLines), tags);
  const chart = { tags, truncated: found.length > maxLines, statements: [], summaries: [], failure };
  // No value is held beyond what a host without a master knows. findSeries has learnt that time.
  const known = { from: range.from, to: Math.max(range.from, Math.min(range.to, completeUntil() ?? range.to)) };
  for (const layer of layers) {
    const incomplete = series.filter((s) => !s.prior);
    if (incomplete.length > 0) await readLayer(layer, incomplete, { ...request, range: known }, chart);
  }
  const drawn = { from: range.from, to: Math.min(range.to, now, completeUntil() ?? now) };
  for (const layer of source.kind(field) === 'text' ? layers : []) await readShares(layer, series, drawn);
  for (const s of series) {
    if (period) addIncrease(s, s.prior, period);
    s.segments = period ? s.points : segmentsOf(s, drawn, holdMs);
    s.silenceMs = silenceAt(s, drawn.to);
    s.holds = s.silenceMs < holdMs;
  }
  if (!series.some((s) => s.first)) chart.newest = await newestTime(layers);
  chart.fallen = series.flatMap((s) => s.points.filter((point) => point.hasFallen).map((point) => point.time));
  return { ...chart, lines: series.filter((s) => s.segments.length > 0) };
}

/** Returns more than maxLines series, or all. Those with a value in the range precede those that only hold an older one. */
async function findSeries(layers, range, holdMs) {
  const searches = layers.map((layer) => () => layer.seriesIn(range));
  const heldIn = async (layer) => (await layer.lastBefore(range.from)).filter(({ time }) => time + holdMs > range.from);
  if (holdMs > 0) searches.push(...layers.map((layer) => () => heldIn(layer)));
  const found = new Map();
  for (const search of searches) {
    if (found.size > maxLines) break;
    for (const { table, tags } of await search()) {
      if (!found.has(table)) found.set(table, { table, tags, points: [], parts: new Map() });
    }
  }
  return [...found.values()];
}

/** Extends the series into the past, and records in chart what it has used. */
async function readLayer(layer, series, request, chart) {
  const { range, counter } = request;
  const probes = await layer.values(series, range, probedValues);
  const priors = await layer.lastBefore(range.from, series);
  const { statement, points } = await layer.windows(series, request, chart.tags);
  const isRaw = layer.windowMs === 0;
  const lasts = isRaw ? await layer.lastBefore(range.to, series) : [];
  const ends = []; // of this layer's part in each series
  for (const s of series) {
    const probe = probes.get(s.table);
    s.prior = priors.find(({ table }) => table === s.table);
    s.lastTime ??= lasts.find(({ table }) => table === s.table)?.time;
    const older = points.get(s.table) ?? [];
    if (s.prior || probe) ends.push(s.first?.time ?? older.findLast((point) => point.count > 0)?.end ?? range.from);
    const sharesWindow = s.first && s.points.length > 0 && older.length > 0;
    if (sharesWindow && !counter?.period) s.points[0].time = s.first.time;
    s.points.unshift(...older);
    if (!probe) continue;
    s.parts.set(layer, { table: s.table, first: s.first, points: older });
    if (s.first && counter?.period) addIncrease(s, (await layer.lastBefore(s.first.time, [s]))[0], counter.period);
    s.first = probe[0];
    if (isRaw) s.samplingMs = samplingInterval(probe, layer.kind);
  }
  if (isRaw || ends.length > 0) chart.statements.push(statement);
  if (!isRaw && ends.length > 0) chart.summaries.push({ layer, until: Math.max(...ends) });
}

/** Reads how long each text lasted, because texts have no mean. A series that has too many gets the property approximate. */
async function readShares(layer, series, range) {
  const present = series.filter((s) => s.parts.has(layer));
  const parts = present.map((s) => s.parts.get(layer));
  const rowCount = parts.flatMap((part) => part.points).reduce((sum, point) => sum + point.count, 0);
  const limit = Math.floor(maxChanges / present.length);
  const isAffordable = layer.windowMs > 0 || rowCount <= maxTextRows;
  const found = present.length > 0 && isAffordable ? await layer.changes(parts, range, limit) : new Map();
  present.forEach((s, i) => {
    const { points } = parts[i];
    const earlier = s.points[s.points.indexOf(points[0]) - 1]?.last ?? s.prior?.value;
    const changes = found.get(s.table);
    if (changes?.length < limit) addShares(points, earlier, changes, range);
    else s.approximate = true;
  });
}

/** Widens a range, so that its first and its last bar are complete. */
function wholePeriods({ from, to }, period) {
  if (to - from > maxBars * period.ms) throw new Error(`This range has more than ${maxBars} bars. Choose a shorter one.`);
  return { from: period.around(from).time, to: period.around(to - 1).end };
}

/** Adds the increase from an earlier reading to the series' first one, which no statement sees, and merges the points of each period. */
function addIncrease(series, earlier, period) {
  const increase = series.first?.value - earlier?.value; // NaN if one is missing
  if (!Number.isNaN(increase)) {
    series.points.push({ ...period.around(series.first.time), mean: Math.max(increase, 0), count: 1, hasFallen: increase < 0 });
  }
  series.points = [...Map.groupBy(series.points, (point) => point.time).values()].map((parts) => {
    const [sum, count] = ['mean', 'count'].map((key) => parts.reduce((total, part) => total + part[key], 0));
    return { ...parts[0], mean: sum, min: sum, max: sum, last: sum, count, hasFallen: parts.some((part) => part.hasFallen) };
  }).sort((a, b) => a.time - b.time);
}

/** Returns the time of the newest value, or NaN if there is none. */
async function newestTime(layers) {
  for (const layer of layers) {
    const [newest] = await layer.lastBefore();
    if (newest) return newest.time;
  }
  return NaN;
}
