// This module is the schema browser: a tree of databases, tables, views and columns. A branch is loaded
// each time it is opened or refreshed. Child tables are not listed, because there may be millions.

import { query, quoteName, quoteString } from './api.js';
import { html } from './dom.js';
import { viewHash } from './trends/view.js';
import { card, note, notice } from './widgets.js';

const maxShownTables = 200;
const maxSampledColumns = 100; // with a field for each sensor, * would read thousands of columns in thousands of tables

const byName = (a, b) => a.name.localeCompare(b.name);

/**
 * Returns the browser as {element, refresh}. refresh reloads the open branches. suggest receives a statement that reads
 * the table that the user has chosen, and the link to its trends.
 */
export function schemaCard(suggest) {
  const root = branch('Databases', async () => {
    const databases = await query('SHOW DATABASES');
    return databases.sort(byName).map(({ name }) => branch(name, () => tables(name, suggest)));
  });
  root.open = true;
  return { element: card('Schema', html('div.schema', null, root)), refresh: root.ontoggle };
}

function branch(label, load) {
  const content = html('div', null, note('Loading…'));
  const element = html('details', { ontoggle: refresh }, html('summary', null, label), content);
  const labelOf = (child) => child.querySelector('summary')?.textContent;
  let loads = 0;

  async function refresh() {
    if (!element.open) return;
    const current = ++loads;
    const children = await load().catch((error) => [notice('bad', error.message)]);
    if (current !== loads) return;

    // An open branch stays, so that the tree does not fold up.
    const open = new Map([...content.children].filter((child) => child.open).map((child) => [labelOf(child), child]));
    content.replaceChildren(...(children.length > 0 ? children.map((child) => open.get(labelOf(child)) ?? child) : [note('Empty')]));
    for (const child of content.children) child.ontoggle?.();
  }
  return element;
}

async function tables(database, suggest) {
  const [where, limit] = [`WHERE db_name = ${quoteString(database)}`, `LIMIT ${maxShownTables + 1}`];
  const found = [
    ...await query(`SELECT stable_name AS name FROM information_schema.ins_stables ${where} ${limit}`),
    ...await query(`SELECT table_name AS name FROM information_schema.ins_tables ${where} AND stable_name IS NULL ${limit}`),
  ];
  const views = await query(`SELECT view_name AS name FROM information_schema.ins_views ${where} ${limit}`);
  const shown = (list) => list.slice(0, maxShownTables).sort(byName);
  return [
    ...shown(found).map(({ name }) => branch(name, () => columns(database, name, suggest))),
    ...shown(views).map(({ name }) => branch([name, html('span.muted', null, ' view')], () => viewColumns(database, name, suggest))),
    Math.max(found.length, views.length) > maxShownTables && note('SHOW STABLES, SHOW TABLES and SHOW VIEWS list the rest.'),
  ].filter(Boolean);
}

const columnLine = (c) => html('div', null, c.field, ' ', html('span.muted', null, `${c.type} ${c.note ?? ''}`.toLowerCase()));

/** A view need not have a timestamp, and Trends cannot chart it. */
async function viewColumns(database, name, suggest) {
  const view = `${quoteName(database)}.${quoteName(name)}`;
  const described = await query(`DESCRIBE ${view}`);
  return [...described.map(columnLine), html('button', { onclick: () => suggest(`SELECT * FROM ${view} LIMIT 100`) }, 'Show rows')];
}

async function columns(database, name, suggest) {
  const table = `${quoteName(database)}.${quoteName(name)}`;
  const described = await query(`DESCRIBE ${table}`);
  const isSuperTable = described.some((c) => c.note === 'TAG');
  const sampled = described.filter((c, i) => i < maxSampledColumns || c.note === 'TAG');
  const items = sampled.length === described.length ? '*' : sampled.map((c) => quoteName(c.field)).join(', ');
  const statement = `SELECT ${items}${isSuperTable ? ', tbname' : ''} FROM ${table} ORDER BY ${quoteName(described[0].field)} DESC LIMIT 100`;
  return [
    ...described.map(columnLine),
    html('button', { onclick: () => suggest(statement, viewHash({ database, table: name })) }, 'Show newest rows'),
  ];
}
