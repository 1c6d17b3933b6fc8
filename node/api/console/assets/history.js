// This module is the history page. It polls /api/v1/history, whose fields client/history.go describes.

import * as api from './api.js';
import { Chart } from './chart.js';
import { html, poll, svg, update } from './dom.js';
import * as format from './format.js';
import { card, note, notice, numeric, table } from './widgets.js';

const pauseMs = 10000;

const lagHint = 'Log entries that a replica has not confirmed. A new master counts the whole log until that replica responds.';

const panels = [
  { title: 'Rows written per second', hint: 'By the host that received them.', formatValue: format.number, series: perHost('rows_per_second') },
  { title: 'Write latency', hint: 'Of all hosts, including the wait for a master.', formatValue: format.duration, series: latency },
  { title: 'Disk use', hint: 'Of the file system that holds the data directory.', formatValue: format.bytes, series: perHost('used_bytes') },
  { title: 'Replication lag', hint: lagHint, formatValue: format.number, series: perHost('lag_entries', 'behind ') },
];

export function historyPage(root, signal) {
  const charts = panels.map(({ formatValue }) => new Chart(signal, { formatValue, fromZero: true }));
  const message = html('div');
  const timelines = html('div');
  root.append(message,
    html('div.halves', null, panels.map((panel, i) => card(panel.title, note(panel.hint), charts[i].element))),
    card('Changes of master', timelines));
  poll(signal, () => pauseMs, async () => {
    try {
      const { points, failovers } = await api.get('history');
      if (signal.aborted) return;
      const times = (list) => list.map((item) => Date.parse(item.at));
      update(timelines, failoverTable(failovers));
      update(message, points.length < 2
        ? notice('info', 'This host has just started. The charts appear in a few seconds.')
        : note('The last hour, or the time since this host started. ▼ marks a change of master.'));
      if (points.length >= 2) panels.forEach((panel, i) => charts[i].show(times(points), panel.series(points), times(failovers)));
    } catch (error) {
      update(message, notice('bad', 'Cannot load the history: ', error.message));
    }
  });
}

/** Returns a function that extracts one field of the samples, as a series for each host. */
function perHost(field, labelPrefix = '') {
  return (points) => [...new Set(points.flatMap((p) => Object.keys(p.hosts)))].sort((a, b) => a - b).map((dnode) => ({
    label: `${labelPrefix}dnode ${dnode}`,
    values: points.map((p) => p.hosts[dnode]?.[field] ?? null),
  }));
}

function latency(points) {
  const sum = (numbers) => numbers.reduce((a, b) => a + b);
  const series = (label, nanoseconds) => ({
    label,
    values: points.map((point) => {
      const samples = Object.values(point.hosts).filter((s) => s.writes > 0);
      return samples.length > 0 ? nanoseconds(samples) / 1e6 : null;
    }),
  });
  return [
    series('mean', (samples) => sum(samples.map((s) => s.mean_write_ns * s.writes)) / sum(samples.map((s) => s.writes))),
    series('longest', (samples) => Math.max(...samples.map((s) => s.longest_write_ns))),
  ];
}

function failoverTable(failovers) {
  const rows = failovers.map((f) => [
    format.time(f.at),
    f.from ? `${f.from} → ${f.to}` : f.to,
    [html('b', null, f.cause), note(f.info)],
    format.duration(f.detection_ms),
    format.duration(f.vote_ms),
    f.first_write_ms > 0 ? format.duration(f.first_write_ms) : 'not recorded',
    timeline(f),
  ]);
  const headings = ['Time', 'Master', 'Cause', numeric('Detection'), numeric('Vote'), numeric('First write after'), 'Detection, vote, write'];
  return table(headings, rows, 'None is recorded.');
}

/** Draws the three phases of a failover as consecutive bars, one below the other. */
function timeline({ detection_ms: detected, vote_ms: vote, first_write_ms: written }) {
  const elected = detected + vote;
  const percent = (ms) => (99 * ms) / Math.max(elected, written, 1);
  const phases = [[0, detected], [detected, elected], [elected, written]].filter(([from, to]) => to >= from);
  return svg('svg.timeline', { 'aria-hidden': 'true' }, phases.map(([from, to], i) =>
    svg('rect', { x: `${percent(from)}%`, width: `${percent(to - from) + 1}%`, y: 6 * i, height: 6, rx: 2 })));
}
