// This module presents the REST response to a statement as a table, a time chart or a CSV file.

import { query } from './api.js';
import { Chart } from './chart.js';
import { download } from './csv.js';
import { html, update } from './dom.js';
import * as format from './format.js';
import { asText } from './json.js';
import { seriesOf } from './series.js';
import { tablesRead } from './statements.js';
import uPlot from './uplot/uPlot.esm.js';
import { note, notice, numeric, table } from './widgets.js';

const maxShownCells = 10000;
const maxShownSeries = 12;

const columnsOf = (result) => result.column_meta.map(([name, type], index) => ({
  name, index, type, isTime: type === 'TIMESTAMP', isNumber: /INT|FLOAT|DOUBLE|DECIMAL/.test(type),
}));

/** Returns the names of the tags of the tables that a statement reads. A result does not say which columns are tags. */
async function tagsRead(statement) {
  const describe = (table) => query(`DESCRIBE ${table}`).catch(() => []); // seriesOf then infers the tags from the rows
  const described = await Promise.all(tablesRead(statement).map(describe));
  return described.flat().filter((c) => c.note === 'TAG').map((c) => c.field);
}

/** Returns the notice for data from a host without a master. The time has a date unless it is today's. */
export function notLive(until) {
  const today = format.time(Date.now()).split(' ')[0];
  return notice('bad', html('b', null, `Not live: complete until ${format.time(until).replace(`${today} `, '')}`),
    '. This is the copy of a host without a master. Later values may be missing.');
}

/**
 * Returns the view of a statement's result. Its chart is released when signal is aborted. If the rows are just a sample of
 * a table, trendsHash is the link to its trends, which takes the place of the chart.
 */
export function resultView(statement, result, elapsedMs, signal, trendsHash) {
  const columns = columnsOf(result);
  const rows = result.data;
  const time = columns.find((c) => c.isTime);
  const chartable = time && rows.some((row) => row[time.index] !== null) && columns.some((c) => c.isNumber);
  const chart = new Chart(signal);
  const content = html('div.stack');
  const guardNote = html('p.muted', { role: 'status' });
  const tableButton = html('button', { onclick: () => show(false) }, 'Table');
  const chartButton = html('button', { onclick: () => show(true), disabled: !chartable, title: 'Needs a timestamp and a number' }, 'Chart');
  async function show(asChart) {
    tableButton.setAttribute('aria-pressed', !asChart);
    chartButton.setAttribute('aria-pressed', asChart);
    if (!asChart) {
      showTable(content, columns, rows);
      return;
    }

    const tags = await tagsRead(statement);
    const isStillWanted = chartButton.ariaPressed === 'true' && !signal.aborted;
    if (isStillWanted) showChart(content, chart, columns.map((c) => ({ ...c, isTag: tags.includes(c.name) })), rows);
  }
  show(false);
  return html('div.stack', null,
    result.completeUntil && notLive(result.completeUntil), // it stays when a master is back
    html('div.row', null, trendsHash ? html('a', { href: trendsHash }, 'Show trends') : [tableButton, chartButton],
      html('button', { onclick: () => update(guardNote, download(result, 'result.csv')) }, 'Download CSV'),
      note(`${format.count(rows.length, 'row')} in ${format.duration(elapsedMs)}`)),
    guardNote, content);
}

function showTable(content, columns, rows) {
  const shown = rows.slice(0, Math.min(1000, Math.ceil(maxShownCells / columns.length)))
    .map((row) => row.map((value) => (value === null ? html('i.muted', null, 'NULL') : asText(value))));
  content.replaceChildren(table(columns.map((c) => (c.isNumber ? numeric(c.name) : c.name)), shown, 'No rows.'));
  if (shown.length < rows.length) content.append(note(`Only the first ${format.count(shown.length, 'row')} are shown. The CSV file has all.`));
}

function showChart(content, chart, columns, rows) {
  const { series, total, hasDuplicates } = seriesOf(columns, rows, maxShownSeries);
  const [times, ...values] = uPlot.join(series.map((s) => [s.times, s.values]));
  content.replaceChildren(chart.element, note('Select a series in the legend to hide it.',
    series.length < total && ` Only ${series.length} of ${total} series are shown.`));
  if (hasDuplicates) {
    content.prepend(notice('warn', 'Values are missing from this chart: of the rows of a series with the same timestamp in milliseconds, ',
      'only one is drawn. Select tbname as well, or aggregate with INTERVAL.'));
  }
  chart.show(times, series.map(({ label, texts }, i) => ({ label, texts, values: values[i] })));
}
