// This module is the card of one field: its chart, its SQL and its download.

import { html, update } from '../dom.js';
import * as format from '../format.js';
import { download } from '../csv.js';
import { note, notice } from '../widgets.js';
import { loadAlarms, openLimitDialog } from './limits.js';
import { loadLines } from './lines.js';
import { Plot } from './plot.js';
import { maxLines, naturalOrder } from './source.js';
import { StatePlot } from './states.js';
import { counters } from './view.js';

export class Panel {
  element;
  source;
  #field;
  #kind;
  #actions;
  #plot;
  #chart; // the result of loadLines, with its counter
  #lifetime = new AbortController();
  #subtitle = html('span.muted');
  #message = html('div', null, note('Loading…'));
  #sql = html('div.statement', { hidden: true });
  #mode;
  #csvButton;
  #limitButton;
  #filters; // of the chart

  /** actions has the functions setMode(source, field, mode), remove(source, field), zoom(from, to), reveal(time) and reload(). */
  constructor(source, field, actions) {
    this.source = source;
    this.#field = field;
    this.#kind = source.kind(field);
    this.#actions = actions;
    this.#plot = new (this.#kind === 'number' ? Plot : StatePlot)(this.#lifetime.signal, actions.zoom);
    const sqlButton = this.#button('SQL', () => {
      this.#sql.hidden = !this.#sql.hidden;
      sqlButton.ariaPressed = !this.#sql.hidden;
    });
    const onchange = () => actions.setMode(source, field, this.#mode.value);
    this.#mode = html('select', { 'aria-label': `Show: ${field}`, hidden: this.#kind !== 'number', onchange },
      html('option', { value: '' }, 'Value'), [...counters].map(([value, { label }]) => html('option', { value }, `Increase ${label}`)));
    this.#csvButton = this.#button('CSV', () => download(asResult(this.#chart, this.#kind), `${field}.csv`), 'Download the windows of this chart');
    const setLimit = () => openLimitDialog(source, field, this.#filters, this.#lifetime.signal, actions.reload);
    this.#limitButton = this.#button('Limit', setLimit, 'Raise an alarm when the value passes a limit');
    const remove = html('button', { 'aria-label': `Remove: ${field}`, title: 'Remove this chart', onclick: () => actions.remove(source, field) }, '×');
    this.element = html('section.card.panel', null,
      html('div.row', null, html('h2', null, field), this.#subtitle,
        html('div.row.actions', null, this.#mode, this.#limitButton, sqlButton, this.#csvButton, remove)),
      this.#sql, this.#plot.element, this.#message);
    this.#showChart(undefined);
  }

  #button(text, onclick, title) {
    return html('button', { 'aria-label': `${text}: ${this.#field}`, onclick, title }, text);
  }

  close() {
    this.#lifetime.abort();
  }

  /** Moves the chart to a range at once, so that the time axes of all charts agree while they load. */
  setRange(range) {
    this.#plot.setRange(range);
  }

  /** Loads and shows the field. It does not throw, and changes nothing once signal is aborted. */
  async load(selection, { range, interval, hold, now }, signal) {
    const field = this.#field;
    this.#mode.value = selection.modes.get(field) || '';
    const counter = this.#kind === 'number' ? counters.get(this.#mode.value) : undefined;
    try {
      const filters = await this.source.filtersOf(field, selection.filters, signal);
      const chart = await loadLines(this.source, { field, filters, counter, range, interval, hold, now }, signal);
      const alarms = await loadAlarms(this.source, { field, range, tables: chart.lines.map((line) => line.table) }, signal)
        .catch((failure) => ({ limits: [], periods: [], failure }));
      const readableFilters = await this.source.readableFilters(filters, signal);
      if (signal.aborted) return;
      this.#filters = readableFilters;
      this.#plot.limits = this.#kind === 'number' && !counter ? alarms.limits : [];
      this.#plot.periods = alarms.periods.map(({ from, to }) => ({ from, to: Math.min(to, now) }));
      const lines = chart.lines.map((line) => ({ ...line, label: line.label || field, isBars: Boolean(counter?.period) }));
      update(this.#sql, chart.statements.map((statement) => [html('code', null, statement), this.#button('Open in Query', openInQuery)]));
      const choices = [...readableFilters].map(([tag, values]) => `${tag}=${format.list(values.toSorted(naturalOrder), 3)}`);
      this.#subtitle.textContent = [nameOf(this.source), counter?.label, ...choices].filter(Boolean).join(' · ');
      this.#showChart(lines.length > 0 ? { ...chart, counter } : undefined);
      if (lines.length > 0) this.#plot.show(lines, interval.ms);
      const hasValues = chart.newest === undefined;
      update(this.#message,
        chart.summaries.map(summaryNotice),
        chart.failure && notice('warn', 'Older values may be missing, because the summaries cannot be read: ', chart.failure.message),
        alarms.failure && notice('warn', 'The alarms cannot be drawn: ', alarms.failure.message),
        alarms.isPartial && note('Only active alarms are shaded. Past ones need READ on alarm_log.'),
        chart.truncated && notice('info', `More than ${maxLines} series match, and only ${maxLines} are drawn. Choose tag values to see the others.`),
        lines.some((line) => line.approximate) && notice('info', 'There are too many values to show each state. Zoom in for that.'),
        chart.fallen.length > 0 && fallenNotice(chart.fallen),
        !hasValues && this.#noValues(chart.newest),
        hasValues && lines.length === 0 && note('An increase needs two values that do not decrease. Choose a longer range.'));
    } catch (error) {
      if (!signal.aborted) this.fail(error);
    }
  }

  /** Replaces the chart with an error, because the chart may belong to another view. */
  fail(error) {
    this.#showChart(undefined);
    this.#subtitle.textContent = '';
    update(this.#message, notice('bad', 'Cannot load the chart: ', error.message));
  }

  #showChart(chart) {
    this.#chart = chart;
    this.#plot.element.hidden = !chart;
    this.#csvButton.disabled = !chart;
    this.#limitButton.hidden = !chart || this.#kind !== 'number' || Boolean(chart.counter);
    this.element.ariaBusy = false;
  }

  #noValues(newest) {
    if (Number.isNaN(newest)) return note('There is no value at any time. Check the chosen tag values.');
    return html('div.row', null, note(`Nothing arrived in this range. The newest value is from ${format.time(newest)}.`),
      html('button', { 'data-time': newest, onclick: () => this.#actions.reveal(newest) }, 'Show it'));
  }
}

const nameOf = ({ database, table }) => `${database}.${table}`;

function summaryNotice({ layer: { source, functions, windowMs, kind }, until }) {
  return notice('info', `Before ${format.time(until)}, summaries replace the missing raw rows: `,
    `${functions.join(', ')} of each ${format.elapsed(0, windowMs)}, from ${nameOf(source)}. `,
    kind === 'text' ? 'Briefer states are missing.' : !functions.includes('HELD_AVG') && 'They do not record how long each value lasted.');
}

function fallenNotice(times) {
  const bars = [...new Set(times)].sort((a, b) => b - a).map((time) => format.time(time));
  return notice('info', `The counter fell in the bars of ${format.list(bars, 2)}. `,
    'After a reset, they lack one step.');
}

function openInQuery({ target }) {
  sessionStorage.statement = target.previousSibling.textContent;
  location.hash = '#query';
}

/** Formats a time as RFC 3339 in the zone of the browser. */
function timestamp(time) {
  const offsetMs = -60000 * new Date(time).getTimezoneOffset();
  const offset = (offsetMs < 0 ? '-' : '+') + new Date(Math.abs(offsetMs)).toISOString().slice(11, 16);
  return new Date(time + offsetMs).toISOString().replace('Z', offset);
}

/** Returns the points of a chart in the form of a REST response. */
function asResult({ lines, tags, counter }, kind) {
  let columns = { mean: 'mean', min: 'minimum', max: 'maximum', count: 'samples', last: 'latest' };
  if (kind === 'text') columns = { last: 'latest' };
  if (counter?.period) columns = { mean: 'increase' };
  const valueColumns = Object.values(columns).map((name) => [name, kind === 'text' ? 'VARCHAR' : 'DOUBLE']);
  return {
    column_meta: [['time', 'TIMESTAMP'], ...valueColumns, ...['tbname', ...tags].map((name) => [name, 'VARCHAR'])],
    data: lines.flatMap((line) => line.points.map((point) => [
      timestamp(point.time), ...Object.keys(columns).map((key) => point[key]), line.table, ...tags.map((name) => line.tags.get(name) ?? null),
    ])),
  };
}
