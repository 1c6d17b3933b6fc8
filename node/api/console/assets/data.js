// This module is the data page. It combines the status with SHOW DISK USAGE, which it runs every 15 seconds.

import * as api from './api.js';
import { html, poll, update } from './dom.js';
import * as format from './format.js';
import { databaseName, modeTone } from './labels.js';
import { badge, card, note, notice, numeric, progress, table } from './widgets.js';

const pauseMs = 15000;
const maxShownTables = 10;
const warnDays = 30;

export function dataPage(root, signal) {
  let status, failure;
  let usage = [];
  let options = [];
  const show = () => update(root,
    failure && notice('warn', 'Some figures are missing or out of date: ', failure.message),
    html('div.halves', null, [...Map.groupBy(usage, (row) => row.dnode_id)].map(([dnode, rows]) => diskCard(dnode, rows, status))),
    status && databaseCard(status, usage, options),
    status && superTableCard(status, usage));
  poll(signal, () => pauseMs, async () => {
    try {
      usage = await api.query('SHOW DISK USAGE');
      show();
      options = await api.query('SELECT name, `keep` FROM information_schema.ins_databases');
      failure = undefined;
    } catch (error) {
      failure = error;
    }
    show();
  });
  return (latest) => {
    status = latest;
    show();
  };
}

const total = (rows, field) => rows.reduce((sum, row) => sum + Number(row[field]), 0);
const storedSize = (bytes, rows) => (bytes === 0 && rows > 0 ? 'only in the log' : format.bytes(bytes));

function diskCard(dnode, rows, status) {
  const title = `Disk of dnode ${dnode}`;
  const free = rows.find((row) => row.kind === 'free');
  if (!free) return card(title, notice('warn', 'This host did not answer. The totals below omit its replicas.'));
  const size = (kind) => total(rows.filter((row) => row.kind === kind), 'bytes');
  const used = size('capacity') - free.bytes;
  const parts = [size('database'), size('wal'), size('trash')];
  const other = Math.max(0, parts.reduce((rest, part) => rest - part, used));
  const full = status?.alarms.some((a) => a.code === 'DISK_FULL' && a.object === `dnode ${dnode}`);
  return card(title,
    html('p.row', null, html('b', null, `${format.bytes(free.bytes)} free`), `of ${format.bytes(size('capacity'))}`,
      full ? badge('bad', 'full') : forecast(free.days_until_full)),
    progress('Used space', used, size('capacity')),
    table(['Databases', 'Write-ahead log', 'Trash', 'Other files'], [[...parts, other].map(format.bytes)]));
}

function forecast(days) {
  if (days == null) return badge('info', 'no forecast: not growing, or just started');
  if (days < 1) return badge('bad', 'full within a day');
  return badge(days < warnDays ? 'warn' : 'good', `full in ${format.count(Math.floor(days), 'day')}`);
}

function databaseCard(status, usage, options) {
  const byDatabase = Map.groupBy(usage.filter((row) => row.kind === 'database'), (row) => row.db_name);
  const rows = status.databases.filter((d) => d.name).map((d) => {
    const hosts = byDatabase.get(d.name);
    return [
      html('b', null, databaseName(d)),
      hosts ? storedSize(total(hosts, 'bytes'), total(hosts, 'rows')) : '–',
      hosts?.every((host) => host.rows !== null) ? format.number(rowsOfOneCopy(hosts, d.replicas)) : '–',
      d.replicas,
      d.vgroups,
      badge(modeTone(d.mode), d.mode),
      options.find((o) => o.name === d.name)?.keep.split(',')[0] ?? '–',
      d.backed_up ? `${format.elapsed(d.backed_up, status.at)} ago` : badge('warn', 'never'),
    ];
  });
  const headings = ['Database', ...['Size on disk', 'Rows', 'Replicas', 'Vgroups'].map(numeric), 'Mode', 'KEEP', 'Last backup'];
  return card('Databases', table(headings, rows, 'There is no database that you may see.'),
    note('Sizes include all replicas. For up to ten minutes, new rows use space only in the write-ahead log. Row counts are approximate.'));
}

/** Estimates the rows of a database or super table. No host has a row twice, so the largest count is a lower bound. */
const rowsOfOneCopy = (hosts, replicas) => Math.max(Math.round(total(hosts, 'rows') / replicas), ...hosts.map((host) => host.rows));

function superTableCard(status, usage) {
  const replicas = (row) => status.databases.find((d) => d.name === row.db_name)?.replicas ?? 1;
  const largest = [...Map.groupBy(usage.filter((row) => row.kind === 'stable'), (row) => `${row.db_name}.${row.stable_name}`)]
    .map(([name, hosts]) => ({ name, size: total(hosts, 'bytes'), count: rowsOfOneCopy(hosts, replicas(hosts[0])) }))
    .sort((a, b) => b.size - a.size || b.count - a.count)
    .slice(0, maxShownTables);
  const rows = largest.map(({ name, size, count }) => [name, storedSize(size, count), count ? format.number(count) : '–', progress(name, size, largest[0].size)]);
  const headings = ['Super table', numeric('Size on disk'), numeric('Rows'), 'Relative size'];
  return card('Largest super tables', table(headings, rows, 'No super table has rows.'),
    rows.length === maxShownTables && note(`Only the ${maxShownTables} largest are listed.`));
}
