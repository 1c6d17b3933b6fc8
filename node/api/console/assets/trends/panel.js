// This module is the card of one field: its chart, its SQL and its download.

import { html, update } from '../dom.js';
import * as format from '../format.js';
import { download } from '../result.js';
import { note, notice } from '../widgets.js';
import { Plot } from './plot.js';
import { maxLines, naturalOrder, run } from './source.js';

export class Panel {
  element;
  #source;
  #field;
  #actions;
  #plot;
  #result; // the response to #statement
  #lifetime = new AbortController();
  #subtitle = html('span.muted');
  #message = html('div', null, note('Loading…'));
  #statement = html('code');
  #rateButton;
  #csvButton;

  /** actions has the functions toggleRate(field), zoom(from, to) and reveal(time). */
  constructor(source, field, actions) {
    this.#source = source;
    this.#field = field;
    this.#actions = actions;
    this.#plot = new Plot(this.#lifetime.signal, source.isBoolean(field), actions.zoom);
    const button = (text, onclick, title) => html('button', { 'aria-label': `${text}: ${field}`, onclick, title }, text);
    const sql = html('div.statement', { hidden: true }, this.#statement, button('Open in Query', () => this.#openInQuery()));
    const sqlButton = button('SQL', () => {
      sql.hidden = !sql.hidden;
      sqlButton.ariaPressed = !sql.hidden;
    });
    this.#rateButton = button('Per second', () => actions.toggleRate(field), 'Show the increase of a counter per second');
    this.#rateButton.hidden = source.isBoolean(field);
    this.#csvButton = button('CSV', () => download(this.#result, `${field}.csv`), 'Download the windows of this chart');
    this.element = html('section.card.panel', null,
      html('div.row', null, html('h2', null, field), this.#subtitle, html('div.row.actions', null, this.#rateButton, sqlButton, this.#csvButton)),
      sql, this.#plot.element, this.#message);
    this.#showChart(undefined);
  }

  close() {
    this.#lifetime.abort();
  }

  /** Moves the chart to a range at once, so that the time axes of all charts agree while they load. */
  setRange(range) {
    this.#plot.setRange(range);
  }

  /** Loads and shows the field. It does not throw, and changes nothing once signal is aborted. */
  async load(view, range, interval, signal) {
    const field = this.#field;
    const rate = view.rates.includes(field) && !this.#source.isBoolean(field);
    this.#rateButton.ariaPressed = rate;
    try {
      const filters = await this.#source.filtersOf(field, view.filters, signal);
      const { series, truncated, statement } = await this.#source.plan({ field, rate, filters, range, interval }, signal);
      const result = series.length > 0 ? await run(statement, signal) : { data: [] };
      const lines = linesOf(series, result.data, field);
      const newest = series.length === 0 && await this.#source.newest(field, filters, signal);
      if (signal.aborted) return;
      this.#statement.textContent = statement;
      const choices = [...filters].map(([tag, values]) => `${tag}=${format.list(values.toSorted(naturalOrder), 3)}`);
      this.#subtitle.textContent = (rate ? ['per second', ...choices] : choices).join(' · ');
      this.#showChart(lines.length > 0 ? result : undefined);
      if (lines.length > 0) this.#plot.show(lines, interval.ms);
      update(this.#message,
        truncated && notice('info', `More than ${maxLines} series match, and only ${maxLines} are drawn. Choose tag values to see the others.`),
        series.length === 0 && this.#noValues(newest),
        series.length > 0 && lines.length === 0 && note('A rate needs two values that do not decrease. Choose a longer range.'));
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

  #showChart(result) {
    this.#result = result;
    this.#plot.element.hidden = !result;
    this.#csvButton.disabled = !result;
    this.element.ariaBusy = false;
  }

  #noValues(newest) {
    if (Number.isNaN(newest)) return note('There is no value at any time. Check the chosen tag values.');
    return html('div.row', null, note(`There is no value in this range. The newest is from ${format.time(newest)}.`),
      html('button', { 'data-time': newest, onclick: () => this.#actions.reveal(newest) }, 'Show it'));
  }

  #openInQuery() {
    sessionStorage.statement = this.#statement.textContent;
    location.hash = '#query';
  }
}

/** Returns a line for each series that has points in the rows of a plan's statement. */
function linesOf(series, rows, field) {
  const all = rows.map(([time, mean, min, max, count, table]) => (
    { table, time: Date.parse(time), mean, min: Number(min), max: Number(max), count }));
  const byTable = Map.groupBy(all.filter((point) => point.mean !== null), (point) => point.table);
  return series.filter(({ table }) => byTable.has(table)).map(({ table, label }) => (
    { label: label || field, points: byTable.get(table).sort((a, b) => a.time - b.time) }));
}
