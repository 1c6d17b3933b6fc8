// This module is the card of one field: its chart, its SQL and its download.

import { download } from '../csv.js';
import { html, update } from '../dom.js';
import * as format from '../format.js';
import { note, notice } from '../widgets.js';
import { asResult } from './export.js';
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
  #guardNote = html('p.muted', { role: 'status' });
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
      html('option', { value: '' }, 'Value'),
      [...counters].filter(([, { restarts }]) => source.holdsValues || !restarts) // a counter of Prometheus always restarts
        .map(([value, { label }]) => html('option', { value }, `Increase ${label}`)));
    const save = () => update(this.#guardNote, download(asResult(this.#chart, this.#kind), `${field}.csv`) || null);
    this.#csvButton = this.#button('CSV', save, 'Download the windows of this chart');
    const setLimit = () => {
      const tables = this.#chart.lines.map((line) => line.table);
      openLimitDialog(source, { field, filters: this.#filters, tables }, this.#lifetime.signal, actions.reload);
    };
    this.#limitButton = this.#button('Limit', setLimit, 'Raise an alarm when the value passes a limit');
    const remove = html('button', { 'aria-label': `Remove: ${field}`, title: 'Remove this chart', onclick: () => actions.remove(source, field) }, '×');
    this.element = html('section.card.panel', { tabindex: -1 },
      html('div.row', null, html('h2', null, field), this.#subtitle,
        html('div.row.actions', null, this.#mode, this.#limitButton, sqlButton, this.#csvButton, remove)),
      this.#sql, this.#plot.element, this.#message, this.#guardNote);
    this.#showChart(undefined);
  }

  #button(text, onclick, title) {
    return html('button', { 'aria-label': `${text}: ${this.#field}`, onclick, title }, text);
  }

  /** Returns the lengths of the windows that the chart shows, in milliseconds. */
  get widths() {
    return this.#chart?.widths ?? [];
  }

  /** Reports whether the card shows values, and no increase. */
  get showsValues() {
    return Boolean(this.#chart) && !this.#chart.counter;
  }

  /** Reports whether the card shows a chart of windows, rather than bars or only a message. */
  get hasWindows() {
    return Boolean(this.#chart) && !this.#chart.counter?.period;
  }

  close() {
    this.#lifetime.abort();
  }

  /** Marks the chart as that of a previous view, until load has ended. Its buttons would act on that view. */
  markOutdated() {
    this.element.ariaBusy = true;
    this.#csvButton.disabled = true;
    this.#limitButton.disabled = true;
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
        alarms.completeSince && notice('info', `There are too many alarm events. Shading begins at ${format.time(alarms.completeSince)}. `,
          'Choose a shorter range to see earlier trips.'),
        chart.truncated && notice('info', `More than ${maxLines} series match, and only ${maxLines} are drawn. Choose tag values to see the others.`),
        lines.some((line) => line.approximate) && notice('info', 'There are too many values to show each state. Zoom in for that.'),
        chart.falls.length > 0 && fallNotice(chart.falls, counter),
        chart.lacksGrant && notice('info', 'Older values need a grant that this account lacks. ', 'An administrator can give it.'),
        !hasValues && this.#noValues(chart),
        hasValues && lines.length === 0 && note('An increase needs two readings without a large drop between them.'));
    } catch (error) {
      if (!signal.aborted) this.fail(error);
    }
  }

  /** Replaces the chart with an error, because the chart may belong to another view. */
  fail(error) {
    this.#showChart(undefined);
    this.#subtitle.textContent = '';
    update(this.#message, error.unsupported
      ? notice('warn', html('b', null, 'This chart returns when the upgrade is finished. '),
        'It needs the new version on every data host. Values and Query work meanwhile. See tnode help operate/upgrade.')
      : notice('bad', 'Cannot load the chart: ', error.message));
  }

  #showChart(chart) {
    this.#chart = chart;
    this.#plot.element.hidden = !chart;
    this.#csvButton.disabled = !chart;
    this.#limitButton.disabled = false;
    this.#limitButton.hidden = !chart || this.#kind !== 'number' || Boolean(chart.counter);
    this.element.ariaBusy = false;
  }

  #noValues({ newest, lacksGrant }) {
    if (Number.isNaN(newest)) return !lacksGrant && note('There is no value at any time. Check the chosen tag values.');
    const cause = lacksGrant ? 'This account can read nothing in this range.' : 'Nothing arrived in this range.';
    return html('div.row', null, note(`${cause} The newest value is from ${format.time(newest)}.`),
      html('button', { 'data-time': newest, onclick: () => this.#actions.reveal(newest) }, 'Show it'));
  }
}

const nameOf = ({ database, table }) => `${database}.${table}`;

function summaryNotice({ layer: { source, functions, windowMs, kind }, until }) {
  return notice('info', `Before ${format.time(until)}, summaries replace the missing raw rows: `,
    `${functions.join(', ')} of each ${format.elapsed(0, windowMs)}, from ${nameOf(source)}. `,
    kind === 'text' ? 'Briefer states are missing.' : !functions.includes('HELD_AVG') && 'They do not record how long each value lasted.');
}

function fallNotice(series, { restarts }) {
  const times = (n) => (n === 1 ? 'once' : `${format.number(n)} times`);
  const total = (falls, key) => falls.reduce((sum, fall) => sum + fall[key], 0);
  const sentences = series.map(({ label, falls }) => {
    const [count, zeros, last] = [total(falls, 'count'), total(falls, 'zeros'), Math.max(...falls.map((fall) => fall.last))];
    const toZero = zeros === count ? ' to zero' : '';
    return `${label || 'The counter'} fell${toZero} ${times(count)}, ${count === 1 ? '' : 'last '}at ${format.time(last)}. `;
  });

  let rule = 'A small drop is subtracted, and a dip or a spike is skipped. The step across any other drop is unknown, and is left out.';
  if (restarts) {
    rule = 'Each large drop counts as a restart. If a 0 was false, the increase after it is far too high.';
  } else if (series.some(({ falls }) => total(falls, 'zeros') > 0)) {
    rule = 'A 0 is skipped if the counter is back near its earlier reading within a day, and the gain then counts after the 0. ' +
      'If a counter restarts from 0, choose that in the list above.';
  }
  return notice('info', sentences, rule);
}

function openInQuery({ target }) {
  sessionStorage.statement = target.previousSibling.textContent;
  location.hash = '#query';
}
