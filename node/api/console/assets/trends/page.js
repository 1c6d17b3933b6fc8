// This module is the trends page, which charts fields without SQL. It owns the view (view.js).
//
// A control changes the view, and each change aborts the requests for the previous view, so that a late answer
// is never shown. The charts load one after the other, and a live refresh starts only after the last has ended.

import { debounce, html, poll, update } from '../dom.js';
import * as format from '../format.js';
import { note, notice } from '../widgets.js';
import { Panel } from './panel.js';
import { Picker } from './picker.js';
import { openSource, serverTime } from './source.js';
import { fixedRange, lastNight, parseView, recentRanges, viewHash, windowFor } from './view.js';

const minPauseMs = 2000;
const maxPauseMs = 60000;
const resizeDelayMs = 500;
const typingDelayMs = 600;
const chartMarginPixels = 120; // the padding of a card, and the vertical axis
const minChartPixels = 200;

export function trendsPage(root, signal) {
  let view = parseView(location.hash);
  let source; // of view, or undefined until it is open
  let range; // of the charts: that of view, with "now" resolved
  let interval; // the width of the charts' windows
  let panels = new Map(); // by field
  let request = new AbortController(); // for view

  const collapsed = view.fields.length > 0 && matchMedia('(max-width: 900px)').matches; // the charts are below the lists
  const picker = new Picker(signal, change, { collapsed, showCharts: () => column.scrollIntoView({ behavior: 'smooth' }) });
  const toolbar = rangeToolbar(change, () => range);
  const message = html('div');
  const charts = html('div.stack');
  const caption = html('div');
  const column = html('div.stack', null, toolbar.element, message, charts, caption);
  const fittingInterval = () => windowFor(range, Math.max(column.clientWidth - chartMarginPixels, minChartPixels));
  const actions = {
    toggleRate: (field) => change({ rates: view.rates.includes(field) ? view.rates.filter((f) => f !== field) : [...view.rates, field] }),
    zoom: (from, to) => change({ range: fixedRange(from, to), live: false }),
    reveal: (time) => actions.zoom(time - 0.95 * (range.to - range.from), time + 0.05 * (range.to - range.from)),
  };

  function change(differences) {
    if (signal.aborted) return; // a delayed input must not change the URL of another page
    const previous = view;
    view = { ...view, ...differences };
    if (view.database !== previous.database || view.table !== previous.table) source = undefined;
    if (viewHash(view) !== viewHash(previous)) history.pushState(null, '', viewHash(view)); // Back reloads the page from the URL
    show();
  }

  function show() {
    request.abort();
    request = new AbortController();
    const requestSignal = AbortSignal.any([signal, request.signal]);
    if (!view.range.last) range = view.range;
    toolbar.show(view);
    picker.show(view, source);
    showPanels();
    for (const panel of panels.values()) panel.element.ariaBusy = true;
    // A refresh moves the charts by about one window.
    const pauseMs = () => Math.min(Math.max(interval?.ms ?? 0, minPauseMs), maxPauseMs);
    if (view.live) poll(requestSignal, pauseMs, () => load(requestSignal));
    else load(requestSignal);
  }

  function showPanels() {
    const previous = panels;
    panels = new Map((source ? view.fields : []).map((field) => [field, previous.get(field) ?? new Panel(source, field, actions)]));
    for (const [field, panel] of previous) {
      if (panels.has(field)) continue;
      panel.close();
      panel.element.remove();
    }
    charts.append(...[...panels.values()].map((panel) => panel.element).filter((element) => !element.isConnected));
    update(message, panels.size === 0 && html('section.card.empty', null, nextStep(view, source)));
    caption.hidden = panels.size === 0;
  }

  async function load(requestSignal) {
    try {
      const now = view.range.last && await serverTime(requestSignal);
      if (requestSignal.aborted) return;
      if (now) range = { from: now - recentRanges.get(view.range.last), to: now };
      toolbar.show(view);
      if (source) {
        await source.refresh(requestSignal);
        if (requestSignal.aborted) return;
        picker.show(view, source);
      } else if (view.table) {
        const opened = await openSource(view.database, view.table, requestSignal);
        if (requestSignal.aborted) return;
        source = opened;
        picker.show(view, source);
        showPanels();
      }
    } catch (error) {
      if (requestSignal.aborted) return;
      if (panels.size === 0) update(message, notice('bad', 'Cannot load the trends: ', error.message));
      for (const panel of panels.values()) panel.fail(error);
      return;
    }
    interval = fittingInterval();
    update(caption, note(`Lines show the mean of each ${interval.label}, and bands the minimum and the maximum. `,
      html('span.mouse', null, 'Drag over a chart to zoom.')));
    for (const panel of panels.values()) panel.setRange(range);
    for (const panel of panels.values()) {
      if (!requestSignal.aborted) await panel.load(view, range, interval, requestSignal);
    }
  }

  root.append(html('div.workbench.trends', null, picker.element, column));
  const refit = () => {
    if (interval && interval !== fittingInterval() && !signal.aborted) show();
  };
  addEventListener('resize', debounce(refit, resizeDelayMs), { signal });
  signal.addEventListener('abort', () => panels.forEach((panel) => panel.close()));
  show();
}

function nextStep(view, source) {
  if (!view.table) return [html('h2', null, 'Choose a measurement'), note('The list has your tables, measurements and Prometheus metrics.')];
  if (!source) return note('Loading…');
  return [html('h2', null, `Choose a ${source.fieldNoun}`), note('Each one gets a chart. Then narrow it down by tag values and time.')];
}

/** Returns the controls of the time range as {element, show(view)}. shownRange returns the range of the charts, if it is known. */
function rangeToolbar(change, shownRange) {
  const setFixed = (range) => range && change({ range, live: false });
  const recent = [...recentRanges.keys()].map((last) => html('button', { onclick: () => change({ range: { last } }) }, last));
  const night = html('button', { onclick: () => setFixed(lastNight()) }, 'Last night');
  let current;
  const live = html('button', { title: 'Keep the charts up to date', onclick: () => change({ live: !current.live, range: liveRange(current.range) }) }, 'Live');

  /** Returns a button that moves the ends of the range, by fractions of its length. */
  const mover = (symbol, label, fromShift, toShift) => html('button', {
    'aria-label': label,
    title: label,
    onclick: () => {
      const { from, to } = shownRange() ?? {};
      setFixed(fixedRange(from + fromShift * (to - from), to + toShift * (to - from)));
    },
  }, symbol);

  const input = (label) => html('input', { type: 'datetime-local', step: 1, 'aria-label': label, onchange: debounce(applyInputs, typingDelayMs) });
  const inputs = [input('From'), input('To')];
  const problem = html('div', { role: 'status' });
  function applyInputs() {
    const range = fixedRange(...inputs.map(({ value }) => Date.parse(value)));
    update(problem, !range && notice('warn', 'Enter a start that is before the end.'));
    setFixed(range);
  }

  function show(view) {
    current = view;
    for (const button of recent) button.ariaPressed = button.textContent === view.range.last;
    night.ariaPressed = JSON.stringify(view.range) === JSON.stringify(lastNight());
    live.ariaPressed = view.live;
    const range = shownRange();
    if (!range || inputs.includes(document.activeElement)) return; // the user may be typing
    inputs[0].value = format.time(range.from).replace(' ', 'T');
    inputs[1].value = format.time(range.to).replace(' ', 'T');
    update(problem);
  }

  const element = html('section.card.toolbar', { 'aria-label': 'Time range' },
    html('div.row', null, html('div.group', null, recent), night, live,
      html('div.group.actions', null,
        mover('‹', 'Earlier', -0.5, -0.5), mover('−', 'Zoom out', -0.5, 0.5), mover('+', 'Zoom in', 0.25, -0.25), mover('›', 'Later', 0.5, 0.5))),
    html('div.row', null, inputs.map((field) => html('label', null, html('span.muted', null, field.ariaLabel), field)), html('span.muted', null, format.zone)),
    problem);
  return { element, show };
}

/** Returns range if it ends now, and otherwise the shortest such range that is at least as long. */
function liveRange(range) {
  if (range.last) return range;
  const names = [...recentRanges.keys()];
  return { last: names.find((name) => recentRanges.get(name) >= range.to - range.from) ?? names.at(-1) };
}
