// This module draws the chart of a number from its segments (segments.js): steps for the means, within a band from the
// minimum to the maximum, or bars. uPlot provides the axes, the cursor and the legend.

import { Chart } from '../chart.js';
import * as format from '../format.js';
import uPlot from '../uplot/uPlot.esm.js';

// Lines are solid, because dashes would look like gaps. Pointing at the legend highlights a line.
const colours = ['#3f7bf0', '#d97a16', '#18a085', '#b05fd6', '#d9537a', '#7d8ba1', '#a39a12', '#1fadd6', '#a9694a', '#5fae3a', '#7468e8', '#ee8fc4'];
const bandOpacity = 0.35;
const minAxisPixels = 64; // enough for most charts, so that their cursors line up
const edgePixels = 1.5; // the least width of a spike, and its distance from the chart's edge
const height = 230;
const heldOpacity = 0.4;
const barShare = 0.85; // of a period's width
const alarmColour = '#e5484d';
const periodOpacity = 0.14;

const prefixes = [[1e18, 'E'], [1e15, 'P'], [1e12, 'T'], [1e9, 'G'], [1e6, 'M'], [1e-3, ''], [1e-6, 'µ'], [1e-9, 'n'], [1e-12, 'p']];
const axisDigits = new Intl.NumberFormat('en', { maximumSignificantDigits: 15 }); // ticks are round numbers
const minLegendDigits = 4;
const floatDigits = 7;
const roundingError = 1e-12; // relative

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

/** Returns the times at which the cursor stops: the start of each segment, and each window in between. */
function cursorTimes(lines, range, windowMs) {
  const bounds = lines.flatMap(({ segments }) => segments.flatMap(({ time, end }) => [time, end]));
  const sorted = [...new Set([range.from, ...bounds, range.to])].sort((a, b) => a - b);
  return sorted.slice(0, -1).flatMap((time, i) => {
    const start = Math.max(time, range.from);
    const steps = Math.round((Math.min(sorted[i + 1], range.to) - start) / windowMs);
    return Array.from({ length: Math.max(steps, 1) }, (_, step) => start + step * windowMs);
  });
}

/** A chart whose cursor is shared with all others on the page. A subclass may replace configure, describe and drawLine. */
export class Plot {
  lines = [];
  limits = []; // {value, label} of alarms
  periods = []; // {from, to} in which an alarm was raised
  range;
  #chart;
  #times;
  #zoom;

  /** zoom receives the start and the end of a range that the user has dragged over. */
  constructor(signal, zoom) {
    this.#zoom = zoom;
    this.#chart = new Chart(signal, { adapt: (configuration) => this.configure(configuration) });
    this.element = this.#chart.element;
  }

  /** Shows lines, a list of {label, segments, isBars, silenceMs, holds}, in the range of setRange. */
  show(lines, windowMs) {
    this.lines = lines.map((line, index) => ({ ...line, index }));
    this.#times = cursorTimes(lines, this.range, windowMs);
    this.element.style.setProperty('--label-length', Math.max(...lines.map(({ label }) => label.length)));
    this.#draw();
  }

  /** Sets the range of the time axis. */
  setRange(range) {
    this.range = range;
    if (this.#times) this.#draw();
  }

  #draw() {
    const values = this.#times.map(() => 0); // drawLine draws the segments instead
    this.#chart.show(this.#times, this.lines.map(({ label }) => ({ label, values })));
  }

  /** Returns the configuration for uPlot. */
  configure(base) {
    const [timeAxis, valueAxis] = base.axes;
    const font = `12px ${getComputedStyle(document.body).fontFamily}`;
    return {
      ...base,
      height,
      padding: [10, 20, 0, 0],
      legend: { markers: { width: 3 } },
      focus: { alpha: 0.2 },
      cursor: {
        y: false,
        drag: { setScale: false, dist: 5 },
        sync: { key: 'trends', filters: { pub: (type) => type === 'mousemove' } },
        bind: { dblclick: () => null },
        points: { show: false },
      },
      scales: { x: { range: () => [this.range.from, this.range.to] }, y: { range: (plot) => this.#valueRange(plot) } },
      axes: [
        { ...timeAxis, font },
        { ...valueAxis, font, size: axisWidth, values: (_plot, ticks) => withPrefix(ticks, axisDigits) },
      ],
      series: [
        { label: 'time', value: (_plot, time) => (time == null ? 'newest' : this.#formatTime(time)) },
        ...this.lines.map(({ label }, i) => ({
          label,
          stroke: colours[i],
          width: 1.5,
          paths: () => null,
          points: { show: false },
          value: (plot, _mean, _column, index) => this.#legendValue(plot, i, index),
        })),
      ],
      hooks: { drawAxes: [(plot) => this.#drawLines(plot)], setSelect: [(plot) => this.#select(plot)] },
    };
  }

  #shownLines(plot) {
    return this.lines.filter(({ index }) => plot.series[index + 1]?.show);
  }

  /** Returns a range that includes the bands and the limits. */
  #valueRange(plot) {
    const points = this.#shownLines(plot).flatMap((line) => line.segments);
    if (points.length === 0) return [-0.1, 1.1];
    const min = points.reduce((least, point) => Math.min(least, point.min), Infinity);
    const max = points.reduce((greatest, point) => Math.max(greatest, point.max), -Infinity);
    if (this.lines[0].isBars) return [0, 1.08 * max || 1];
    const limits = this.limits.map(({ value }) => value);
    return uPlot.rangeNum(Math.min(min, ...limits), Math.max(max, ...limits), 0.08, true);
  }

  #formatTime(time) {
    const milliseconds = time % 1000;
    return format.time(time) + (milliseconds > 0 ? `.${String(milliseconds).padStart(3, '0')}` : '');
  }

  /** Returns the text for a line at the cursor, or for its newest value if there is no cursor. */
  #legendValue(plot, lineIndex, index) {
    const line = this.lines[lineIndex];
    const hasCursor = plot.cursor.idx != null;
    const at = hasCursor ? plot.data[0][index] : line.segments.at(-1).end;
    const segment = hasCursor ? line.segments.find(({ time, end }) => time <= at && at < end) : line.segments.at(-1);
    if (!segment) return '–';
    const text = this.describe(line, segment, hasCursor);
    if (!hasCursor && line.silenceMs > 0 && !line.isBars) {
      const silence = format.elapsed(0, line.silenceMs);
      return line.holds ? `${text} (held ${silence})` : `${text} (${silence} ago)`;
    }
    return segment.heldSince ? `${text} (held ${format.elapsed(segment.heldSince, at)})` : text;
  }

  /** Returns the mean and the extremes of a segment at the cursor, and otherwise its last value. */
  describe(line, segment, hasCursor) {
    line.digits ??= legendFormat(line.segments);
    const value = hasCursor ? segment.mean : segment.last;
    const [text, min, max] = withPrefix([value, segment.min, segment.max], line.digits);
    const [low, high] = Object.entries({ min, max }).map(([role, extreme]) => (segment.standIns?.includes(role) ? '?' : extreme));
    if (hasCursor && min !== max) return `${text} (${low} to ${high})`;
    if (Math.abs(value) > Number.MAX_SAFE_INTEGER) { // the number has lost its last digits
      return segment.exactLast && value === segment.last ? line.digits.format(BigInt(segment.exactLast)) : text;
    }
    return Math.abs(value) < 1 ? text : line.digits.format(value); // a meter reading keeps all its digits
  }

  #drawLines(plot) {
    const { ctx, bbox } = plot;
    // The first window may start before the range, but its values are within it.
    const left = bbox.left + edgePixels * devicePixelRatio;
    const x = (time) => Math.min(Math.max(plot.valToPos(time, 'x', true), left), bbox.left + bbox.width);
    const y = (value) => plot.valToPos(value, 'y', true);
    this.#drawAlarms(plot, x, y);
    ctx.save();
    ctx.lineJoin = 'round';
    for (const line of this.#shownLines(plot)) {
      const segments = line.segments.filter(({ time, end }) => end > this.range.from && time < this.range.to);
      ctx.fillStyle = colours[line.index];
      ctx.strokeStyle = colours[line.index];
      this.drawLine(plot, { ...line, segments, opacity: plot.series[line.index + 1].alpha }, x, y);
    }
    ctx.restore();
  }

  /** Shades the periods, and draws each limit as a dashed line with its name. */
  #drawAlarms({ ctx, bbox }, x, y) {
    const shade = new Path2D(); // one path, so that overlapping periods are no darker
    for (const { from, to } of this.periods.filter(({ from, to }) => to > this.range.from && from < this.range.to)) {
      shade.rect(x(from), bbox.top, Math.max(x(to) - x(from), edgePixels * devicePixelRatio), bbox.height);
    }
    ctx.save();
    ctx.fillStyle = ctx.strokeStyle = alarmColour;
    ctx.globalAlpha = periodOpacity;
    ctx.fill(shade);

    ctx.globalAlpha = 1;
    ctx.lineWidth = devicePixelRatio;
    ctx.setLineDash([6 * devicePixelRatio, 4 * devicePixelRatio]);
    ctx.font = `${12 * devicePixelRatio}px ${getComputedStyle(document.body).fontFamily}`;
    ctx.textAlign = 'left';
    ctx.textBaseline = 'bottom';
    for (const { value, label } of this.limits) {
      ctx.stroke(new Path2D(`M${bbox.left} ${y(value)}h${bbox.width}`));
      ctx.fillText(`${label}: ${value}`, bbox.left + 4 * devicePixelRatio, y(value) - devicePixelRatio);
    }
    ctx.restore();
  }

  /** Draws one line. x and y turn a time and a value into pixels. */
  drawLine({ ctx }, line, x, y) {
    ctx.globalAlpha = line.opacity;
    if (!line.isBars) {
      drawSteps(ctx, line, x, y);
      return;
    }
    for (const { time, end, mean } of line.segments) {
      const width = (barShare * (x(end) - x(time))) / this.lines.length;
      const barHeight = Math.max(y(0) - y(mean), devicePixelRatio); // no increase differs from no reading
      ctx.fillRect(x(time) + line.index * width, y(0), Math.max(width, 1), -barHeight);
    }
  }

  #select(plot) {
    const { left, width } = plot.select;
    if (width === 0) return;
    plot.setSelect({ width: 0, height: 0 }, false);
    this.#zoom(plot.posToVal(left, 'x'), plot.posToVal(left + width, 'x'));
  }
}

/** Draws the steps and the band of a line, and a dot for each point that has no confirmed neighbour. */
function drawSteps(ctx, { segments, opacity }, x, y) {
  const [solid, held, band, dots] = Array.from({ length: 4 }, () => new Path2D());
  const joins = (a, b) => a && b && a.end === b.time;
  const joinsSolidly = (a, b) => joins(a, b) && !a.heldSince && !b.heldSince;
  segments.forEach((segment, i) => {
    const previous = segments[i - 1];
    const [left, right] = [x(segment.time), x(segment.end)];
    const path = segment.heldSince ? held : solid;
    if (!joinsSolidly(previous, segment)) path.moveTo(left, y(joins(previous, segment) ? previous.mean : segment.mean));
    path.lineTo(left, y(segment.mean));
    path.lineTo(right, y(segment.mean));
    band.rect(left, y(segment.max), Math.max(right - left, edgePixels * devicePixelRatio), y(segment.min) - y(segment.max));
    if (segment.count === 0 || joinsSolidly(previous, segment) || joinsSolidly(segment, segments[i + 1])) return;
    dots.moveTo(right, y(segment.last));
    dots.arc(right, y(segment.last), 2 * devicePixelRatio, 0, 2 * Math.PI);
  });
  ctx.lineWidth = 1.5 * devicePixelRatio;
  ctx.stroke(solid);
  ctx.fill(dots);
  ctx.globalAlpha = opacity * heldOpacity;
  ctx.lineWidth = 2 * devicePixelRatio; // or it could be taken for a line of the grid
  ctx.stroke(held);
  ctx.globalAlpha = opacity * bandOpacity;
  ctx.fill(band);
}
