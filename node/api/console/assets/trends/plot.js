// This module draws one field. A line joins the means of the windows of a series, and a band behind it reaches from
// their minimum to their maximum. A point is {time, mean, min, max, count}.

import { Chart } from '../chart.js';
import * as format from '../format.js';
import uPlot from '../uplot/uPlot.esm.js';

// Lines are solid, because dashes would look like gaps. Pointing at the legend highlights a line.
const colours = ['#3f7bf0', '#d97a16', '#18a085', '#b05fd6', '#d9537a', '#7d8ba1', '#a39a12', '#1fadd6', '#a9694a', '#5fae3a', '#7468e8', '#ee8fc4'];
const bandOpacity = 0.2;
const outlineOpacity = 0.4;
const minAxisPixels = 64; // enough for most charts, so that their cursors line up
const edgePixels = 1.5; // keeps the outline of the first window clear of the chart's edge
const height = 230;
const booleanHeight = 120;
const gapFactor = 1.5;
const expandNulls = 2; // makes uPlot.join extend a gap over the times that only other lines have

const prefixes = [[1e18, 'E'], [1e15, 'P'], [1e12, 'T'], [1e9, 'G'], [1e6, 'M'], [1e-3, ''], [1e-6, 'µ'], [1e-9, 'n'], [1e-12, 'p']];
const axisDigits = new Intl.NumberFormat('en', { maximumSignificantDigits: 15 }); // ticks are round numbers
const minLegendDigits = 4;
const floatDigits = 7;
const roundingError = 1e-12; // relative

const median = (numbers) => numbers.toSorted((a, b) => a - b)[(numbers.length - 1) >> 1];

/**
 * Splits points at the gaps. An empty window is not a gap by itself, because a window may be shorter than the
 * sampling interval. A gap is a run of empty windows that is clearly longer than the usual interval of the series.
 */
function splitAtGaps(points, windowMs) {
  const distances = points.slice(1).map((point, i) => Math.round((point.time - points[i].time) / windowMs)); // a day may have 25 hours
  const interval = median(distances) / median(points.map((point) => point.count));
  const runs = [];
  points.forEach((point, i) => {
    if (i === 0 || distances[i - 1] - 1 > gapFactor * interval) runs.push([]);
    runs.at(-1).push(point);
  });
  return runs;
}

/** Repeats each point at the time of the next one. */
const asSteps = (points) => points.flatMap((point, i) => [point, { ...point, time: (points[i + 1] ?? point).time }]);

/** Formats numbers with one SI prefix for all. */
function withPrefix(numbers, digits) {
  const largest = Math.max(...numbers.map(Math.abs));
  const [factor, prefix] = prefixes.find(([factor]) => largest >= factor) ?? [1, ''];
  return numbers.map((n) => `${digits.format(prefix ? n / factor : n)}${n === 0 ? '' : prefix}`);
}

/** Returns the width in pixels of a vertical axis with these labels. */
const axisWidth = (_plot, labels) => Math.max(minAxisPixels, ...(labels ?? []).map((label) => 8 + 8 * label.length));

/** Returns a format that shows how the points differ, even if they share their first digits, as a ship's positions do. */
function legendFormat(points) {
  const min = Math.min(...points.map((point) => point.min));
  const max = Math.max(...points.map((point) => point.max));
  const variation = (max - min) / Math.max(-min, max);
  let digits = floatDigits;
  if (variation > roundingError) {
    const sharedDigits = Math.floor(-Math.log10(variation));
    digits = Math.max(minLegendDigits, sharedDigits + 3);
  }
  return new Intl.NumberFormat('en', { maximumSignificantDigits: digits, maximumFractionDigits: 0, roundingPriority: 'morePrecision' });
}

/** Returns the width in pixels of a label of the time axis, which grows with its precision. */
function timeLabelWidth(_plot, _axis, from, to, pixels) {
  const msPerPixel = (to - from) / pixels;
  if (msPerPixel < 20) return 95;
  return msPerPixel < 700 ? 62 : 46;
}

// Each row has the smallest distance of ticks, their format, and a second line for the first tick of a year, month or day.
const timeTicks = [
  [28 * 864e5, '{MMM}', '\n{YYYY}', null, null, null, null, null, 1],
  [864e5, '{MMM} {D}', '\n{YYYY}', null, null, null, null, null, 1],
  ...[[6e4, '{HH}:{mm}'], [1e3, '{HH}:{mm}:{ss}'], [1, '{HH}:{mm}:{ss}.{fff}']].map((row) => [...row, '\n{MMM} {D}', null, '\n{MMM} {D}', null, null, null, 1]),
];

/** A chart whose cursor is shared with all others on the page. */
export class Plot {
  #chart;
  #lines = [];
  #data; // the times of all lines, followed by the means of each
  #range;
  #isBoolean;
  #zoom;

  /** zoom receives the start and the end of a range that the user has dragged over. */
  constructor(signal, isBoolean, zoom) {
    this.#isBoolean = isBoolean;
    this.#zoom = zoom;
    this.#chart = new Chart(signal, { adapt: (configuration) => this.#adapt(configuration) });
    this.element = this.#chart.element;
  }

  /** Shows lines, a list of {label, points}, in the range of setRange. */
  show(lines, windowMs) {
    this.#lines = lines.map(({ label, points }) => ({ label, points, runs: splitAtGaps(points, windowMs), digits: legendFormat(points) }));
    const tables = this.#lines.map(({ runs }) => {
      const withGaps = runs.flatMap((run) => [...run, { time: run.at(-1).time + windowMs, mean: null }]).slice(0, -1);
      return [withGaps.map((point) => point.time), withGaps.map((point) => point.mean)];
    });
    this.#data = uPlot.join(tables, tables.map(() => [expandNulls, expandNulls]));
    this.element.style.setProperty('--label-length', Math.max(...lines.map(({ label }) => label.length)));
    this.#draw();
  }

  /** Sets the range of the time axis. */
  setRange(range) {
    this.#range = range;
    if (this.#data) this.#draw();
  }

  #draw() {
    const [times, ...means] = this.#data;
    this.#chart.show(times, this.#lines.map(({ label }, i) => ({ label, values: means[i] })));
  }

  #adapt(base) {
    const [timeAxis, valueAxis] = base.axes;
    const font = `12px ${getComputedStyle(document.body).fontFamily}`;
    const booleanAxis = { splits: () => [0, 1], values: () => ['false', 'true'] };
    return {
      ...base,
      height: this.#isBoolean ? booleanHeight : height,
      padding: [10, 20, 0, 0],
      legend: { markers: { width: 3 } },
      focus: { alpha: 0.2 },
      cursor: {
        y: false,
        drag: { setScale: false, dist: 5 },
        sync: { key: 'trends', filters: { pub: (type) => type === 'mousemove' } },
        bind: { dblclick: () => null },
        dataIdx: (plot, column, index) => nearestIndex(plot.data[column], index),
      },
      scales: { x: { range: () => [this.#range.from, this.#range.to] }, y: { range: (plot) => this.#valueRange(plot) } },
      axes: [
        { ...timeAxis, font, size: 44, gap: 8, space: timeLabelWidth, values: timeTicks },
        { ...valueAxis, font, size: axisWidth, values: (_plot, ticks) => withPrefix(ticks, axisDigits), ...(this.#isBoolean && booleanAxis) },
      ],
      series: [
        { label: 'time', value: (_plot, time) => (time == null ? 'newest' : this.#formatTime(time)) },
        ...this.#lines.map(({ label }, i) => ({
          label,
          stroke: colours[i],
          width: 1.5,
          ...(this.#isBoolean && { paths: uPlot.paths.stepped({ align: 1 }) }),
          points: { show: false },
          value: (plot, _mean, _column, index) => this.#legendValue(plot, i, index),
        })),
      ],
      hooks: { drawAxes: [(plot) => this.#drawBands(plot)], setSelect: [(plot) => this.#select(plot)] },
    };
  }

  #shownLines(plot) {
    return this.#lines.map((line, i) => ({ ...line, colour: colours[i] })).filter((_line, i) => plot.series[i + 1].show);
  }

  /** Returns a range that includes the bands. */
  #valueRange(plot) {
    const points = this.#shownLines(plot).flatMap((line) => line.points);
    if (this.#isBoolean || points.length === 0) return [-0.1, 1.1];
    const min = points.reduce((least, point) => Math.min(least, point.min), Infinity);
    const max = points.reduce((greatest, point) => Math.max(greatest, point.max), -Infinity);
    return uPlot.rangeNum(min, max, 0.08, true);
  }

  #formatTime(time) {
    const milliseconds = time % 1000;
    return format.time(time) + (milliseconds > 0 ? `.${String(milliseconds).padStart(3, '0')}` : '');
  }

  /** Returns the mean and the extremes of a line at the cursor, or its newest mean if there is no cursor. */
  #legendValue(plot, line, index) {
    const { points, digits } = this.#lines[line];
    const hasCursor = plot.cursor.idx != null;
    const point = hasCursor ? points.find(({ time }) => time === plot.data[0][index]) : points.at(-1);
    if (!point) return '–';
    if (this.#isBoolean) return point.min === point.max ? String(point.mean === 1) : `${Math.round(100 * point.mean)}% true`;
    const [mean, min, max] = withPrefix([point.mean, point.min, point.max], digits);
    if (hasCursor && min !== max) return `${mean} (${min} to ${max})`;
    return Math.abs(point.mean) < 1 ? mean : digits.format(point.mean); // a meter reading keeps all its digits
  }

  /** Draws the bands, and a dot for each point that lies between two gaps. */
  #drawBands(plot) {
    const { ctx, bbox } = plot;
    // The first window may start before the range, but its values are within it.
    const x = (point) => Math.max(plot.valToPos(point.time, 'x', true), bbox.left + edgePixels * devicePixelRatio);
    const y = (value) => plot.valToPos(value, 'y', true);
    ctx.save();
    ctx.beginPath();
    ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
    ctx.clip();
    ctx.lineWidth = devicePixelRatio;
    ctx.lineJoin = 'round';
    for (const { runs, colour } of this.#shownLines(plot)) {
      const band = new Path2D();
      const dots = new Path2D();
      for (const run of runs) {
        const corners = this.#isBoolean ? asSteps(run) : run;
        band.moveTo(x(run[0]), y(run[0].max));
        for (const point of corners) band.lineTo(x(point), y(point.max));
        for (const point of corners.toReversed()) band.lineTo(x(point), y(point.min));
        if (run.length > 1) continue;
        dots.moveTo(x(run[0]), y(run[0].mean));
        dots.arc(x(run[0]), y(run[0].mean), 2 * devicePixelRatio, 0, 2 * Math.PI);
      }
      ctx.fillStyle = colour;
      ctx.strokeStyle = colour;
      ctx.globalAlpha = 1;
      ctx.fill(dots);
      ctx.globalAlpha = bandOpacity;
      ctx.fill(band);
      ctx.globalAlpha = outlineOpacity;
      ctx.stroke(band); // a spike is too narrow to be seen by its area
    }
    ctx.restore();
  }

  #select(plot) {
    const { left, width } = plot.select;
    if (width === 0) return;
    plot.setSelect({ width: 0, height: 0 }, false);
    this.#zoom(plot.posToVal(left, 'x'), plot.posToVal(left + width, 'x'));
  }
}

/** Returns the last index up to index at which a line has a value or a gap. Other lines may have further times. */
function nearestIndex(values, index) {
  if (values.findLastIndex((value) => value !== undefined) < index) return index; // the line has ended
  let found = index;
  while (found > 0 && values[found] === undefined) found--;
  return found;
}
