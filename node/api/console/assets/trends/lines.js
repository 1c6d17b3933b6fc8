// This module loads the lines of one chart. It reads each series backwards through the layers (layer.js), until it
// has the value before the range.
//
// Invariant: a coarser layer supplies only what is older than all values of the finer ones, so nothing counts twice.
// Only a summary whose window has partly expired also covers later values. It is drawn up to the first of them.
//
// A series is {table, tags, label, points, first, prior, lastTime, samplingMs, parts, falls}. first is its oldest value in the range so
// far, and prior the last one before the range. Both are {time, value}. lastTime is that of its last raw value up to the end of the range.
// samplingMs is set if the samples are regular. falls is described in counter.js.
// parts maps each layer to what it has supplied: {table, points}, and first and overlap as they were for that layer.

import { completeUntil } from '../api.js';
import { readCounters } from './counter.js';
import { layersOf } from './layer.js';
import { addShares, samplingInterval, segmentsOf, sharesOf, silenceAt } from './segments.js';
import { labelled, labelTags, maxLines } from './source.js';
import { mergeBars } from './steps.js';

const probedValues = 20; // show whether a series is regular
const maxTextRows = 20e6; // take the host a few seconds
const maxChanges = 50000; // about 4 MB
const maxBars = 4000;
const maxWeighedStates = 50;

/**
 * Returns the chart for a request, which is {field, filters, counter, range, interval, hold, now}. A chart has these properties:
 *
 *   lines       the series, each with segments, silenceMs, holds, and held: the value that is held at the start of the range;
 *               one whose states the host has weighed also has totals, a list of [state, share]
 *   tags        those in the labels
 *   truncated   whether more series match
 *   statements  the SQL of the windows
 *   summaries   the layers that were used besides the base, as {layer, until}
 *   widths      the lengths of the windows that the lines show, in milliseconds
 *   failure     that of layersOf
 *   lacksGrant  whether older values may be in summaries that the account may not read
 *   newest      the time of the newest value; it is set only if none is in the range
 *   falls       the counters that have decreased, as {label, falls}; see counter.js
 */
export async function loadLines(source, request, signal) {
  const { field, counter, now } = request;
  const period = counter?.period;
  const range = period ? wholePeriods(request.range, period) : request.range;
  const holdMs = source.holdsValues && !counter ? request.hold.ms : 0;
  const { layers: all, failure, lacksGrant } = await layersOf(source, request, signal);
  const layers = all.filter((layer) => layer.isBase || !period || layer.windowMs <= period.ms);
  const found = await findSeries(layers, range, holdMs, counter);
  const tags = labelTags(source, found.slice(0, maxLines));
  const series = labelled(found.slice(0, maxLines), tags);
  const chart = { range, tags, truncated: found.length > maxLines, statements: [], summaries: [], widths: [], failure };

  // No value is held beyond what a host without a master knows. findSeries has learnt that time.
  const known = { from: range.from, to: Math.max(range.from, Math.min(range.to, completeUntil() ?? range.to)) };
  for (const layer of layers) {
    const incomplete = series.filter((s) => !s.prior);
    if (incomplete.length > 0) await readLayer(layer, incomplete, { ...request, range: known }, chart);
  }
  const drawn = { from: range.from, to: Math.min(range.to, now, completeUntil() ?? now) };
  for (const layer of source.kind(field) === 'text' ? layers : []) await readShares(layer, series, drawn);

  for (const s of series) {
    if (period) s.points = mergeBars(s.points);
    s.segments = counter ? s.points : segmentsOf(s, drawn, holdMs);
    s.silenceMs = silenceAt(s, drawn.to);
    s.holds = s.silenceMs < holdMs;
    s.held = s.prior?.time + holdMs > range.from && holdMs > 0 ? s.prior.value : undefined;
  }

  const holdMayEnd = holdMs > 0 && holdMs < drawn.to - drawn.from;
  const isRaw = chart.summaries.length === 0 && !source.isSummary;
  if (holdMayEnd && isRaw && source.kind(field) !== 'number') await readTotals(layers[0], series, drawn, request.hold);

  const hasValues = counter ? series.length > 0 : series.some((s) => s.first);
  if (!hasValues) chart.newest = await newestTime(layers);
  chart.lacksGrant = lacksGrant && (series.length > 0 ? series.some((s) => !s.prior) : Number.isNaN(await newestTime(layers, range.from)));
  chart.falls = series.map(({ label, falls }) => ({ label, falls: falls.filter(({ last }) => last >= range.from && last < range.to) }))
    .filter(({ falls }) => falls.length > 0);
  return { ...chart, lines: series.filter((s) => s.segments.length > 0) };
}

/**
 * Returns more than maxLines series, or all. Those with a value in the range precede those that only hold an older one,
 * and the counters that have one step across the whole range.
 */
async function findSeries(layers, range, holdMs, counter) {
  const searches = layers.map((layer) => () => layer.seriesIn(range));
  const heldIn = async (layer) => (await layer.lastBefore(range.from)).filter(({ time }) => time + holdMs > range.from);
  if (holdMs > 0) searches.push(...layers.map((layer) => () => heldIn(layer)));
  if (counter) searches.push(...layers.map((layer) => () => layer.seriesAround(range)));
  const found = new Map();
  for (const search of searches) {
    if (found.size > maxLines) break;
    for (const { table, tags } of await search()) {
      if (!found.has(table)) found.set(table, { table, tags, points: [], falls: [], parts: new Map() });
    }
  }
  return [...found.values()];
}

/** Extends the series into the past, and records in chart what it has used. */
async function readLayer(layer, series, request, chart) {
  const { range, interval, counter } = request;
  const pointCount = () => series.reduce((sum, s) => sum + s.points.length, 0);
  const before = pointCount();
  if (!counter) await markOverlaps(layer, series);
  const probes = layer.isBase || !counter ? await layer.values(series, range, probedValues) : new Map();
  for (const s of layer.isBase ? series : []) s.samplingMs = samplingInterval(probes.get(s.table) ?? [], layer.kind);

  const { statements, ends } = await (counter ? readCounters : readValues)(layer, series, { ...request, probes }, chart.tags);
  if (layer.isBase || ends.length > 0) chart.statements.push(...statements);
  if (!layer.isBase && ends.length > 0) chart.summaries.push({ layer, until: Math.max(...ends) });
  if (pointCount() > before && !counter?.period) chart.widths.push(Math.max(interval.ms, layer.windowMs));
}

/** Sets the property overlap (layer.js) of the series. The summary of a text has only the last value, which has not expired. */
async function markOverlaps(layer, series) {
  for (const s of series) s.overlap = undefined;
  const begun = layer.kind === 'text' ? [] : series.filter((s) => s.first);
  for (const [finer, group] of Map.groupBy(begun, (s) => [...s.parts.keys()].at(-1))) {
    const overlaps = await layer.overlaps(group, finer);
    for (const s of group) s.overlap = overlaps.get(s.table);
  }
}

/** Is like readCounters, for the values themselves. probes has the first values of each table. */
async function readValues(layer, series, request, tags) {
  const { range, probes } = request;
  const priors = await layer.lastBefore(range.from, series);
  const { statement, points } = await layer.windows(series, request, tags);
  const lasts = layer.isBase ? await layer.lastBefore(range.to, series) : [];

  const ends = [];
  for (const s of series) {
    const probe = probes.get(s.table);
    s.prior = priors.find(({ table }) => table === s.table);
    s.lastTime ??= lasts.find(({ table }) => table === s.table)?.time;
    const older = points.get(s.table) ?? [];
    if (s.prior || probe) ends.push(s.first?.time ?? older.findLast((point) => point.count > 0)?.end ?? range.from);

    const sharesWindow = s.first && s.points.length > 0 && older.length > 0;
    if (sharesWindow) s.points[0].time = s.first.time;
    if (sharesWindow && s.overlap) older.at(-1).count -= s.overlap.count;
    s.points.unshift(...older);
    if (!probe) continue;
    s.parts.set(layer, { table: s.table, first: s.first, overlap: s.overlap, points: older });
    s.first = probe[0];
  }
  return { statements: [statement], ends };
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

/**
 * Sets the property totals of the series. Their segments cannot give the shares of the states if the hold time ends
 * within windows, because such a window would count in full.
 */
async function readTotals(layer, series, range, hold) {
  const weighed = series.filter((s) => !s.approximate && s.segments.length > 0);
  const states = [...new Set(weighed.flatMap((s) => s.segments.flatMap(sharesOf)).map(([state]) => state))];
  if (states.length === 0 || states.length > maxWeighedStates) return;
  const totals = await layer.heldShares(weighed, range, hold, states);
  for (const s of weighed) s.totals = totals.get(s.table);
}

/** Widens a range, so that its first and its last bar are complete. */
function wholePeriods({ from, to }, period) {
  if (to - from > maxBars * period.ms) throw new Error(`This range has more than ${maxBars} bars. Choose a shorter one.`);
  return { from: period.around(from).time, to: period.around(to - 1).end };
}

/** Returns the time of the newest value, or NaN if there is none. With before, it ignores later values. */
async function newestTime(layers, before) {
  for (const layer of layers) {
    const [newest] = await layer.lastBefore(before);
    if (newest) return newest.time;
  }
  return NaN;
}
