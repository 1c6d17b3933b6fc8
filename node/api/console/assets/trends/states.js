// This module draws the chart of a boolean or a text: a band of states for each series. A window with several
// states is divided from top to bottom by their shares.

import { html, update } from '../dom.js';
import * as format from '../format.js';
import { Plot } from './plot.js';
import { addTo, sharesOf } from './segments.js';
import { naturalOrder } from './source.js';

const labelPixels = 20;
const bandPixels = 26;
const axisPixels = 56;
const minShare = 0.1; // keeps a brief state visible
const heldOpacity = 0.4;
const maxListedStates = 8;
const maxNameLength = 60;
const booleanColours = ['#8f8f8f', '#3f7bf0']; // with red-green blindness, green would be a second grey
const colours = ['#3f7bf0', '#d97a16', '#b05fd6', '#7d8ba1', '#1fadd6', '#a9694a', '#ee8fc4', '#a39a12']; // no green, which a fault might get
const percent = new Intl.NumberFormat('en', { style: 'percent', maximumFractionDigits: 0 });

const nameOf = (state) => (typeof state === 'number' ? String(state >= 0.5) : format.clipped(state, maxNameLength) || '(empty)');

function formatShare(share) {
  if (share < 0.01) return '<1%';
  return share > 0.99 && share < 1 ? '>99%' : percent.format(share);
}

export class StatePlot extends Plot {
  #texts = new Map(); // the number of each text's colour
  #key = html('div.states');

  show(lines, windowMs) {
    const states = new Set(lines.flatMap((line) => line.segments.flatMap(sharesOf)).map(([state]) => state));
    if (this.#texts.size > colours.length) this.#texts.clear(); // otherwise a text keeps its colour when the range changes
    for (const state of [...states].sort(naturalOrder)) {
      if (!this.#texts.has(state)) this.#texts.set(state, this.#texts.size % colours.length);
    }
    super.show(lines, windowMs);
    update(this.#key, lines.map((line) => html('p.row', null, html('span.muted', null, line.label), this.#totals(line))));
    this.element.append(this.#key);
  }

  #colour(state) {
    return typeof state === 'number' ? booleanColours[state] : colours[this.#texts.get(state)];
  }

  /** Lists the states of a line, with their shares of the time if those are known. */
  #totals({ segments, samplingMs, approximate, totals }) {
    const durations = new Map();
    let heldMs = 0;
    for (const segment of segments) {
      const ms = segment.end - Math.max(segment.time, this.range.from);
      if (segment.heldSince) heldMs += ms;
      for (const [state, share] of sharesOf(segment)) addTo(durations, state, share * ms);
    }
    const total = [...durations.values()].reduce((sum, ms) => sum + ms, 0);
    const known = !approximate && !segments.some((segment) => segment.isUnweighted);
    const shares = totals?.length > 0 ? totals : [...durations].map(([state, ms]) => [state, ms / total]);
    const items = shares.toSorted((a, b) => b[1] - a[1]).slice(0, maxListedStates).map(([state, share]) => {
      const swatch = html('i');
      swatch.style.background = this.#colour(state);
      return html('span', null, swatch, nameOf(state), known && ` ${formatShare(share)}`);
    });
    const hasOutage = samplingMs !== undefined && heldMs > 0;
    return [
      items,
      shares.length > items.length && `and ${shares.length - items.length} more`,
      known && hasOutage && html('span.muted', null, `${formatShare(heldMs / total)} of the time is held`),
    ];
  }

  configure(base) {
    const configuration = super.configure(base);
    configuration.height = this.lines.length * (labelPixels + bandPixels) + axisPixels;
    configuration.legend.markers = { show: false, stroke: () => 'inherit' };
    configuration.axes[1].splits = () => [];
    configuration.scales.y.range = [0, 1];
    return configuration;
  }

  describe(_line, segment, hasCursor) {
    return hasCursor ? format.list(sharesOf(segment).map(([state]) => nameOf(state)), 3) : nameOf(segment.last);
  }

  drawLine({ ctx, bbox }, { label, segments, index, opacity }, x) {
    const height = bandPixels * devicePixelRatio;
    const top = bbox.top + (index * (labelPixels + bandPixels) + labelPixels) * devicePixelRatio;
    for (const segment of segments) {
      const shares = sharesOf(segment).map(([state, share]) => [state, Math.max(share, minShare)]).sort(([a], [b]) => naturalOrder(a, b));
      const scale = height / shares.reduce((sum, [, share]) => sum + share, 0);
      const left = Math.round(x(segment.time));
      let y = top;
      ctx.globalAlpha = opacity * (segment.heldSince ? heldOpacity : 1);
      for (const [state, share] of shares) {
        ctx.fillStyle = this.#colour(state);
        ctx.fillRect(left, y, Math.max(Math.round(x(segment.end)) - left, 1), share * scale);
        y += share * scale;
      }
    }
    const { color, fontFamily } = getComputedStyle(this.element);
    Object.assign(ctx, { globalAlpha: opacity, fillStyle: color, font: `${12 * devicePixelRatio}px ${fontFamily}`, textAlign: 'left', textBaseline: 'middle' });
    ctx.fillText(label, bbox.left, top - (labelPixels / 2 - 1) * devicePixelRatio);
    let start = 0; // of a run of one state, which gets its name if that fits
    segments.forEach((segment, i) => {
      const next = segments[i + 1];
      if (next?.min === segment.last && next.max === segment.last) return;
      const name = `  ${nameOf(segment.last)} `;
      const left = x(segments[start].time);
      const fits = ctx.measureText(name).width < x(segment.end) - left;
      if (fits && sharesOf(segment).length === 1) ctx.fillText(name, left, top + height / 2);
      start = i + 1;
    });
  }
}
