// This module draws time charts with uPlot. Series differ in their dash pattern as well as their colour.

import { connectKeys, connectLegend, keyHelp } from './chartkeys.js';
import { html } from './dom.js';
import * as format from './format.js';
import uPlot from './uplot/uPlot.esm.js';

const colours = ['#3f7bf0', '#d97a16', '#18a085', '#b05fd6', '#d9537a', '#7d8ba1'];
const dashes = [[], [8, 4], [2, 3]];
const legendDashes = ['solid', 'dashed', 'dotted'];
const height = 200;
const exact = new Intl.NumberFormat('en', { maximumSignificantDigits: 15 });

/** Returns the width in pixels that the labels of the vertical axis need. */
const axisWidth = (_plot, labels) => 16 + 8 * Math.max(5, ...(labels ?? []).map((label) => label.length));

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

/** Returns the indexes of the values between two gaps, which no line reaches. */
const isolated = ({ data }, column) => [...data[column].keys()].filter((i) => data[column][i - 1] === null && (data[column][i + 1] ?? null) === null);

const themeColour = (name) => () => getComputedStyle(document.documentElement).getPropertyValue(name);

/** A chart that follows the width of its element and the theme, until signal is aborted. */
export class Chart {
  #container = html('div.chart', { tabindex: 0, role: 'application', 'aria-label': `Chart. ${keyHelp}`, 'data-keys': keyHelp });
  element = html('div', null, this.#container); // the style sheets hide an empty element, which then has no width to draw in
  #options;
  #plot;
  #labels;
  #marks = [];
  #texts = []; // of each series

  /**
   * formatValue formats the axis and the legend. If fromZero is set, the axis starts at zero.
   * adapt receives the configuration for uPlot, and returns the one to use.
   */
  constructor(signal, { formatValue, fromZero, adapt = (configuration) => configuration } = {}) {
    this.#options = { formatValue, fromZero, adapt };
    const resize = () => this.element.isConnected && this.#plot?.setSize({ width: this.element.clientWidth, height: this.#plot.height });
    const observer = new ResizeObserver(() => requestAnimationFrame(resize)); // an observer must not resize its own element
    observer.observe(this.element);
    connectKeys(this.#container, () => this.#plot);
    addEventListener('themechange', () => this.#plot?.redraw(), { signal });
    signal.addEventListener('abort', () => {
      observer.disconnect();
      this.#plot?.destroy();
    });
  }

  /**
   * Shows series, a list of {label, values} with one value for each time. Null is a gap, and undefined
   * is skipped. times ascend. marks are the times of failovers. Both are in Unix milliseconds.
   * A series may have texts, a map from a time to what the legend shows for it.
   */
  show(times, series, marks = []) {
    const data = [times, ...series.map((s) => s.values)];
    const labels = series.map((s) => s.label).join('\n');
    this.#marks = marks;
    this.#texts = series.map((s) => s.texts);
    if (labels === this.#labels) {
      this.#plot.setData(data);
      return;
    }
    this.#labels = labels;
    this.#plot?.destroy();
    this.#plot = new uPlot(this.#options.adapt(this.#configuration(series)), data, this.#container);
    connectLegend(this.#plot);
  }

  #configuration(series) {
    const { formatValue, fromZero } = this.#options;
    const axis = { stroke: themeColour('--muted'), grid: { stroke: themeColour('--line'), width: 1 }, ticks: { show: false } };
    // Without a cursor, the legend shows the newest values. A series without a value at the legend's time shows
    // its nearest one, and must then name the time of that.
    const legend = (formatter) => (plot, _value, column, index) => {
      const values = plot.data[column] ?? [];
      const i = index ?? values.findLastIndex((v) => v !== undefined);
      if (values[i] == null) return '–';
      const times = plot.data[0];
      const text = this.#texts[column - 1]?.get(times[i]) ?? formatter(values[i]);
      return i === (plot.legend.idx ?? times.length - 1) ? text : `${text} (at ${format.time(times[i])})`;
    };
    return {
      width: this.element.clientWidth,
      height,
      ms: 1,
      legend: { markers: { width: 3, dash: (_plot, column) => legendDashes[(column - 1) % dashes.length] } },
      scales: { y: fromZero ? { range: (_plot, _min, max) => [0, max * 1.15 || 1] } : {} },
      axes: [
        { ...axis, size: 44, gap: 8, space: timeLabelWidth, values: timeTicks },
        { ...axis, size: axisWidth, values: (_plot, ticks) => ticks.map((tick) => (formatValue ?? exact.format)(tick)) },
      ],
      series: [{ label: 'time', value: legend(format.time) }, ...series.map(({ label }, i) => ({
        label,
        stroke: colours[i % colours.length],
        dash: dashes[i % dashes.length],
        width: 2,
        points: { filter: (plot, column, allShown) => (allShown ? null : isolated(plot, column)) },
        value: legend(formatValue ?? String),
      }))],
      hooks: { draw: [(plot) => this.#drawMarks(plot)] },
    };
  }

  #drawMarks(plot) {
    const { ctx, bbox, scales } = plot;
    ctx.save();
    ctx.fillStyle = themeColour('--bad')();
    ctx.textAlign = 'center';
    ctx.textBaseline = 'bottom';
    for (const at of this.#marks.filter((at) => at >= scales.x.min && at <= scales.x.max)) {
      const x = plot.valToPos(at, 'x', true);
      ctx.fillRect(x, bbox.top, devicePixelRatio, bbox.height);
      ctx.fillText('▼', x, bbox.top);
    }
    ctx.restore();
  }
}
