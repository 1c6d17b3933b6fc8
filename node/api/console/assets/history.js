// This module is the history page. It polls /api/v1/history, whose fields client/history.go describes.

import * as api from './api.js';
import { Chart } from './chart.js';
import { html, poll, svg, update } from './dom.js';
import * as format from './format.js';
import { shortener } from './longlist.js';
import { hourMs, parsePeriod, periodHash, spans } from './period.js';
import { alarmBadge, alarmLink, card, note, notice, numeric, table } from './widgets.js';

const [, keptMs] = spans.at(-1);
const minPauseMs = 10000;
const maxShownAlarms = 50;
const maxAlarmsPerCode = 8; // that a host records at one time

const seconds = (s) => format.duration(s * 1000);

const panels = [
  { metric: 'rows_per_second', title: 'Rows written per second', hint: 'By the host that received them.', formatValue: format.number },
  { metric: 'write_seconds', title: 'Write latency', hint: 'Including the wait for a master.', formatValue: seconds },
  { metric: 'one_copy_seconds', title: 'Replication lag', hint: 'Age of the oldest write that has only one copy, by master.', formatValue: seconds },
  { metric: 'used_bytes', title: 'Disk use', hint: 'Of the file system that holds the data directory.', formatValue: format.bytes },
  { metric: 'cpu_percent', title: 'CPU', hint: 'Of tnode. 100% is all cores.', formatValue: (percent) => `${format.number(percent)}%` },
  { metric: 'memory_bytes', title: 'Memory', hint: 'Resident memory of tnode.', formatValue: format.bytes },
];

export function historyPage(root, signal) {
  const charts = panels.map(({ formatValue }) => new Chart(signal, { formatValue, fromZero: true }));
  const grid = html('div.halves', { hidden: true }, panels.map((panel, i) => card(panel.title, note(panel.hint), charts[i].element)));
  const controls = html('div.controls', { 'data-repeatable': true, tabindex: -1 });
  const message = html('div');
  const alarms = html('div.stack.past-alarms');
  const timelines = html('div.stack.outages');
  const shorten = shortener(maxShownAlarms, 'alarm', show);
  const view = parsePeriod(location.hash);
  let history; // the last response
  let polling = new AbortController();

  /** Changes the view, and loads it. */
  function change(changes) {
    Object.assign(view, changes);
    window.history.replaceState(null, '', periodHash(view));
    polling.abort();
    polling = new AbortController();
    const cancelled = AbortSignal.any([signal, polling.signal]);
    const end = view.endMs ? `&end=${new Date(view.endMs).toISOString()}` : '';
    poll(cancelled, () => Math.max(minPauseMs, view.spanMs / 1440), async () => {
      try {
        const response = await api.get(`history?span=${view.spanMs}ms${end}`);
        if (cancelled.aborted) return;
        history = response;
        show();
      } catch (error) {
        if (!cancelled.aborted) update(message, notice('bad', 'Cannot load the history: ', error.message));
      }
    });
  }

  /** Ends the view at a time, or lets it follow the present if that time is near. */
  const endAt = (ms) => ({ endMs: ms < Date.parse(history.now) - view.spanMs / 2 ? ms : undefined });
  const move = (direction) => change(endAt(Date.parse(history.to) + direction * view.spanMs));

  function showAround(time) {
    const ageMs = Date.parse(history.now) - Date.parse(time);
    view.spanMs = ageMs < 24 * hourMs ? hourMs : 24 * hourMs; // older values are coarser
    change(endAt(Date.parse(time) + view.spanMs / 4));
    controls.focus();
    scrollTo(0, 0);
  }

  function show() {
    const { times, series, failovers } = history;
    const option = (label, key, value) => html('button', { 'aria-pressed': String(view[key] === value), onclick: () => change({ [key]: value }) }, label);
    const atOldest = Date.parse(history.from) <= Date.parse(history.now) - keptMs;
    update(controls,
      html('div.row', null, spans.map(([label, ms]) => option(label, 'spanMs', ms))),
      html('div.row', null,
        html('button', { disabled: atOldest, onclick: () => move(-1) }, 'Earlier'),
        html('button', { disabled: !view.endMs, onclick: () => move(1) }, 'Later'),
        html('button', { disabled: !view.endMs, onclick: () => change({ endMs: undefined }) }, 'Now')),
      html('div.row', null, option('Peak', 'statistic', 'max'), option('Mean', 'statistic', 'mean')));
    update(message, caption(history, view));
    update(alarms, alarmTable(history.alarms, shorten, showAround), droppedNote(history.alarms_since));
    update(timelines, failoverTable(failovers), droppedNote(history.failovers_since),
      note('A pause of all hosts is listed only if it lasts 15 s, or changes the master.'));
    grid.hidden = times.length < 2;
    if (grid.hidden) return;
    panels.forEach(({ metric }, i) => {
      const lines = series.filter((s) => s.metric === metric).map((s) => ({ label: `dnode ${s.dnode}`, values: s[view.statistic] }));
      charts[i].show(times, lines, failovers.map((f) => Date.parse(f.at)));
    });
  }

  root.append(controls, message, grid, card('Alarms in this period', alarms), card('Changes of master and outages in this period', timelines));
  change({});
}

function caption({ from, to, times, step_ns: stepNs }, { endMs, statistic }) {
  const period = `${format.time(from)} to ${endMs ? format.time(to) : 'now'}`;
  const step = format.elapsed(0, stepNs / 1e6);
  if (times.length < 2) return notice('info', `This host has recorded too little for a chart from ${period}. It needs two steps of ${step}.`);
  return note(`${period}. Each value is the ${statistic === 'max' ? 'peak' : 'mean'} of ${step}. `,
    'A gap in all lines means that this host was down. ▼ marks a change of master, or the end of an outage.');
}

const droppedNote = (since) => since && note(`The list is full, so entries from before ${format.time(since)} are no longer kept.`);

function alarmTable(alarms, shorten, showAround) {
  const duration = ({ since, until, state }) => ({
    cleared: format.elapsed(since, until),
    active: html('b', null, 'still raised'),
    interrupted: ['at least ', format.elapsed(since, until), note('until this host stopped')],
  })[state];
  const { shown, button } = shorten(alarms);
  const mayLackSome = [...Map.groupBy(alarms, ({ code }) => code).values()].some((group) => group.length >= maxAlarmsPerCode);
  const rows = shown.map((a) => [
    html('button.link', { title: 'Show the charts of this time', 'data-since': a.since, onclick: () => showAround(a.since) }, format.time(a.since)),
    duration(a),
    [html('div.row', null, alarmBadge(a.level), html('b', null, alarmLink(a.code, a.code)), a.object), a.description && note(a.description)],
  ]);
  return [
    table(['Since', 'Lasted', 'Alarm'], rows, 'This host has raised none.'),
    button,
    mayLackSome && note(`Of the alarms with one code that are raised at the same time, only ${maxAlarmsPerCode} are recorded.`),
  ];
}

function failoverTable(failovers) {
  const rows = failovers.map((f) => [
    [f.last_contact ? format.time(f.last_contact) : 'unknown', note(`until ${format.time(f.at)}`)],
    f.last_contact ? html('b', null, format.duration(f.ms)) : 'unknown',
    f.from && f.from !== f.to ? `${f.from} → ${f.to}` : f.to,
    [html('b', null, f.cause), note(f.info)],
    ...(f.cause === 'blackout' ? ['–', '–', '–', false] : electionCells(f)),
  ]);
  const phases = ['Detection', 'Vote', 'First write after'].map(numeric);
  const headings = ['No master since', numeric('Lasted'), 'Master', 'Cause', ...phases, 'Detection, vote, write'];
  return table(headings, rows, 'None is recorded.');
}

const electionCells = (f) => [
  f.last_contact ? format.duration(f.detection_ms) : 'unknown',
  format.duration(f.vote_ms),
  f.first_write_ms > 0 ? format.duration(f.first_write_ms) : (f.last_contact ? 'not recorded' : 'unknown'),
  f.last_contact && timeline(f),
];

/** Draws the three phases of a failover as consecutive bars, one below the other. */
function timeline({ detection_ms: detected, vote_ms: vote, first_write_ms: written }) {
  const elected = detected + vote;
  const percent = (ms) => (99 * ms) / Math.max(elected, written, 1);
  const phases = [[0, detected], [detected, elected], [elected, written]].filter(([from, to]) => to >= from);
  return svg('svg.timeline', { 'aria-hidden': 'true' }, phases.map(([from, to], i) =>
    svg('rect', { x: `${percent(from)}%`, width: `${percent(to - from) + 1}%`, y: 6 * i, height: 6, rx: 2 })));
}
