// This module is the trends page, which charts fields without SQL. It owns the view (view.js).
//
// A control changes the view, and each change aborts the requests for the previous view, so that a late answer
// is never shown. The charts load one after the other, and a live refresh starts only after the last has ended.

import { isDisplay } from '../api.js';
import { withoutLogs } from '../changelog.js';
import { debounce, html, update } from '../dom.js';
import * as format from '../format.js';
import { keepLive, showNotLive } from '../live.js';
import { note, notice } from '../widgets.js';
import { parseLocalTime } from './localtime.js';
import { Panel } from './panel.js';
import { lastLiveRange, noteLive, notePaused, returnMinutes } from './pause.js';
import { Picker } from './picker.js';
import { listTables, naturalOrder, openSource, serverTime } from './source.js';
import { exceedsLimits, fixedRange, holdTimes, lastNight, parseView, recentRanges, tableKey, viewHash, windowFor } from './view.js';

const minPauseMs = 2000;
const maxPauseMs = 60000;
const resizeDelayMs = 500;
const typingDelayMs = 600;
const chartMarginPixels = 120; // the padding of a card, and the vertical axis
const minChartPixels = 200;

export function trendsPage(root, signal) {
  let view = parseView(location.hash);
  view.live ||= isDisplay() && Boolean(view.range.last); // an unattended chart must not freeze
  let returnTimer;
  let sources = new Map(); // of the selections that have been opened, by tableKey
  let range; // of the charts: that of view, with "now" resolved
  let interval; // the width of the charts' windows
  let panels = new Map(); // by table and field
  let request = new AbortController(); // for view
  let example; // the selection that is charted while view has none; null if there is nothing to chart

  const collapsed = view.fields.length > 0 && matchMedia('(max-width: 900px)').matches; // the lists are below the charts
  const picker = new Picker(signal, change, { collapsed, showCharts: () => column.scrollIntoView({ behavior: 'smooth' }) });
  const toolbar = rangeToolbar(change, () => range);
  const message = html('div', { tabindex: -1 });
  const charts = html('div.stack.charts', { tabindex: -1 });
  const caption = html('div');
  const linkNotice = exceedsLimits(location.hash) &&
    notice('warn', 'The link names more fields or tag values than a page can show, so the last ones are left out.');
  const column = html('div.stack', null, toolbar.element, linkNotice, message, charts, caption);
  const fittingInterval = () => windowFor(range, Math.max(column.clientWidth - chartMarginPixels, minChartPixels));
  const selections = () => {
    const chosen = [...view.others, view].filter((selection) => selection.table);
    return chosen.length === 0 && example ? [example] : chosen;
  };
  const selectionOf = (source) => selections().find((selection) => tableKey(selection) === tableKey(source));
  const actions = {
    setMode: (source, field, mode) => changeSelection(source, { modes: new Map(selectionOf(source).modes).set(field, mode) }),
    remove: (source, field) => changeSelection(source, { fields: selectionOf(source).fields.filter((other) => other !== field) }),
    reload: show,
    zoom: (from, to) => change({ range: fixedRange(from, to), live: false }),
    reveal: (time) => actions.zoom(time - 0.95 * (range.to - range.from), time + 0.05 * (range.to - range.from)),
  };

  function changeSelection(source, differences) {
    const changed = selectionOf(source);
    if (changed === example) return change({ ...example, ...differences }); // it becomes the user's choice
    const others = view.others.map((other) => (other === changed ? { ...other, ...differences } : other));
    return change(changed === view ? differences : { others: others.filter((other) => other.fields.length > 0) });
  }

  function change(differences) {
    if (signal.aborted) return; // a delayed input must not change the URL of another page
    const previous = view;
    const resumes = isDisplay() && differences.range?.last && differences.live === undefined;
    view = { ...view, ...differences, ...(resumes && { live: true }) };
    if (viewHash(view) !== viewHash(previous)) history.pushState(null, '', viewHash(view)); // Back reloads the page from the URL
    show();
  }

  function show() {
    if (signal.aborted) return; // the notices belong to another page by now
    request.abort();
    request = new AbortController();
    const requestSignal = AbortSignal.any([signal, request.signal]);
    if (!view.range.last) range = view.range;
    toolbar.show(view);
    showPanels();
    for (const panel of panels.values()) panel.markOutdated();
    // A refresh moves the charts by about one window.
    const pauseMs = () => Math.min(Math.max(interval?.ms ?? 0, minPauseMs), maxPauseMs);
    showPause();
    if (view.live) keepLive(requestSignal, { content: charts, pauseMs }, load);
    else load(requestSignal);
  }

  /** Says that a display is not live, and makes it return. A person may have zoomed and walked away. */
  function showPause() {
    clearTimeout(returnTimer);
    showNotLive();
    if (!isDisplay()) return;
    if (view.live) {
      noteLive(view.range);
      return;
    }

    const range = liveRange(view.range);
    showNotLive(notice('warn', html('b', null, 'Not live. '),
      `This display returns to the last ${range.last} if the view is not changed for ${returnMinutes} minutes.`));
    returnTimer = setTimeout(() => change({ range, live: true }), notePaused(viewHash(view)));
  }

  /** Shows the lists and the cards of the open sources. failures are the errors of the other sources. */
  function showPanels(failures = []) {
    sources = new Map([...sources].filter(([, source]) => selectionOf(source)));
    const current = sources.get(tableKey(view));
    picker.show(view, current);
    const previous = panels;
    panels = new Map();
    for (const [table, source] of sources) {
      for (const field of selectionOf(source).fields) panels.set(table + field, previous.get(table + field) ?? new Panel(source, field, actions));
    }
    let hadFocus = false;
    for (const [key, panel] of previous) {
      if (panels.has(key)) continue;
      hadFocus ||= panel.element.contains(document.activeElement);
      panel.close();
      panel.element.remove();
    }
    charts.append(...[...panels.values()].map((panel) => panel.element).filter((element) => !element.isConnected));
    update(message, failures.map((error) => notice('bad', 'Cannot load the trends: ', error.message)),
      selections().includes(example) && notice('info', 'This chart is an example. ', 'Choose a measurement to see your own.'),
      panels.size + failures.length === 0 && html('section.card.empty', null, nextStep(view, current)));
    caption.hidden = panels.size === 0;
    if (hadFocus) (panels.size > 0 ? charts : message).focus({ preventScroll: true });
  }

  /** Opens or refreshes the sources, and returns the errors. A table that fails does not hide the others. */
  async function loadSources(requestSignal) {
    const failures = [];
    for (const selection of selections()) {
      const key = tableKey(selection);
      try {
        if (sources.has(key)) await sources.get(key).refresh(requestSignal);
        else sources.set(key, await openSource(selection.database, selection.table, requestSignal));
      } catch (error) {
        failures.push(error);
      }
    }
    return failures;
  }

  /** Loads the charts. It returns the host's time, unless the host has not told it. */
  async function load(requestSignal) {
    let now;
    try {
      now = await serverTime(requestSignal);
    } catch (error) {
      if (requestSignal.aborted) return;
      if (panels.size === 0) showPanels([error]);
      for (const panel of panels.values()) panel.fail(error);
      return;
    }
    if (example === undefined && selections().length === 0) example = await findExample(requestSignal);
    const failures = await loadSources(requestSignal);
    if (requestSignal.aborted) return;
    if (view.range.last) range = { from: now - recentRanges.get(view.range.last), to: now };
    toolbar.show(view);
    showPanels(failures);
    interval = fittingInterval();
    const hold = { sql: view.hold, ms: holdTimes.get(view.hold) };
    for (const panel of panels.values()) panel.setRange(range);
    for (const panel of panels.values()) {
      await panel.load(selectionOf(panel.source), { range, interval, hold, now }, requestSignal);
      if (requestSignal.aborted) return;
      showCaption();
    }
    return now;
  }

  /** Describes the windows. A summary may be longer than the windows that fit the chart. */
  function showCaption() {
    const widths = [...new Set([...panels.values()].flatMap((panel) => panel.widths))].sort((a, b) => a - b);
    const [finest = interval.label, ...coarser] = widths.map((ms) => (ms === interval.ms ? interval.label : format.elapsed(0, ms)));
    const windows = [...panels.values()].some((panel) => panel.hasWindows) && [
      `Lines show the mean of each ${finest}`, coarser.length > 0 && ` (${coarser.join(' or ')} in summaries)`,
      [...panels.values()].some((panel) => panel.showsValues)
        ? `, and shading the minimum and the maximum. A faint part holds the last value for up to ${view.hold}: ` +
          'it was unchanged, or its sender was down. '
        : '. ',
    ];
    update(caption, note(windows, html('span.mouse', null, 'Drag over a chart to zoom.')));
  }

  root.append(html('div.workbench.trends', null, picker.element, column));
  const refit = () => {
    if (interval && interval !== fittingInterval()) show();
  };
  addEventListener('resize', debounce(refit, resizeDelayMs), { signal });
  signal.addEventListener('abort', () => panels.forEach((panel) => panel.close()));
  show();
}

/** Returns a selection of the first field of the first measurement, or null. */
async function findExample(signal) {
  try {
    const tables = await withoutLogs(await listTables('', '', signal), signal);
    const [first] = tables.sort((a, b) => naturalOrder(a.table, b.table));
    if (!first) return null;
    const { database, table } = first;
    const source = await openSource(database, table, signal);
    const [field] = await source.listFields('', signal);
    if (!field) return null;
    return { database, table, fields: [field], modes: new Map([[field, source.initialMode(field)]]), filters: new Map() };
  } catch {
    return signal.aborted ? undefined : null; // the list of measurements reports the error
  }
}

function nextStep(view, source) {
  if (!view.table) return [html('h2', null, 'Choose a measurement'), note('The list has your tables, measurements and Prometheus metrics.')];
  if (!source) return note('Loading…');
  return [html('h2', null, `Choose a ${source.fieldNoun}`), note('Each one gets a chart. Then narrow it down by tag values and time.')];
}

/** Returns the controls of the time range and the hold time as {element, show(view)}. shownRange returns the range of the charts, if it is known. */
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

  let isEdited = false; // an input has a value that applyInputs has not read yet
  const applySoon = debounce(applyInputs, typingDelayMs);
  function onchange() {
    isEdited = true;
    applySoon();
  }
  const input = (label) => html('input', { type: 'datetime-local', step: 1, 'aria-label': label, onchange });
  const inputs = [input('From'), input('To')];
  const hold = html('select', { 'aria-label': 'Hold time', onchange: () => change({ hold: hold.value }) },
    [...holdTimes.keys()].map((value) => html('option', { value }, value)));
  const problem = html('div', { role: 'status' });
  let times = []; // of the inputs; in the hour that repeats when the clocks go back, their texts are ambiguous
  function applyInputs() {
    isEdited = false;
    const range = fixedRange(...inputs.map(({ value }, i) => parseLocalTime(value, times[i])));
    if (range) times = [range.from, range.to];
    update(problem, !range && notice('warn', 'Enter a start that is before the end.'));
    setFixed(range);
  }

  function show(view) {
    current = view;
    for (const button of recent) button.ariaPressed = button.textContent === view.range.last;
    night.ariaPressed = JSON.stringify(view.range) === JSON.stringify(lastNight());
    live.ariaPressed = view.live;
    hold.value = view.hold;
    const range = shownRange();
    if (!range || isEdited || inputs.includes(document.activeElement)) return; // the user may be typing
    times = [range.from, range.to];
    inputs[0].value = format.time(range.from).replace(' ', 'T');
    inputs[1].value = format.time(range.to).replace(' ', 'T');
    update(problem);
  }

  const element = html('section.card.toolbar', { 'aria-label': 'Time range', 'data-repeatable': true },
    html('div.row', null, html('div.group', null, recent), night, live,
      html('div.group.actions', null,
        mover('‹', 'Earlier', -0.5, -0.5), mover('−', 'Zoom out', -0.5, 0.5), mover('+', 'Zoom in', 0.25, -0.25), mover('›', 'Later', 0.5, 0.5))),
    html('div.row', null, inputs.map((field) => html('label', null, html('span.muted', null, field.ariaLabel), field)), html('span.muted', null, format.zone),
      html('label.actions', { title: 'How long the last value of a silent device stays true' }, html('span.muted', null, 'Hold'), hold)),
    problem);
  return { element, show };
}

/** Returns range if it ends now. Otherwise it returns a display's last live range, or the shortest such range that is at least as long. */
function liveRange(range) {
  if (range.last) return range;
  if (isDisplay() && lastLiveRange()) return lastLiveRange();
  const names = [...recentRanges.keys()];
  return { last: names.find((name) => recentRanges.get(name) >= range.to - range.from) ?? names.at(-1) };
}
