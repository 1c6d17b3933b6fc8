// This module is the left column of the trends page: the lists of measurements, fields and tag values.

import { debounce, html, update } from '../dom.js';
import * as format from '../format.js';
import { note, notice } from '../widgets.js';
import { listDatabases, listTables, maxListed, maxSampledSeries, maxSearchLength, naturalOrder } from './source.js';
import { chartsLeft, maxFields, maxFilters, maxFilterValues, selectTable, tableKey } from './view.js';

const searchDelayMs = 200;
const minSearchable = 9; // a shorter list has no search box
const maxOpenTags = 5;

// Lists load one at a time. A browser has six connections to a host, and the status must always get one.
let lastLoad = Promise.resolve();
function enqueue(load) {
  const result = lastLoad.then(load);
  lastLoad = result.catch(() => {}); // the caller handles the error
  return result;
}

let listCount = 0;

/** A searchable list of choices, which loads only while it is open. An item is {value, label, hint}. */
class List {
  element;
  #options;
  #chosen = [];
  #room; // how many may be chosen
  #found; // the items, or undefined before the first answer
  #scope;
  #loaded = false;
  #request = new AbortController();
  #summary = html('span.muted');
  #search;
  #name = `list-${++listCount}`; // radio buttons with one name are one stop of the Tab key
  #items = html('div.choices');
  #message = html('div', { role: 'status' }, note('Loading…'));

  /**
   * load(search, signal) returns items. choose receives the chosen values. limit is their greatest number; with 1,
   * the choices are radio buttons. itemOf returns the item of a chosen value that load has not returned.
   * emptyText explains a list without items.
   */
  constructor(title, signal, { load, choose, limit, itemOf = plainItem, open = true, hideIfEmpty, controls, emptyText }) {
    this.#options = { signal, load, limit, itemOf, hideIfEmpty, emptyText: emptyText ?? 'There is none that you may see.' };
    const oninput = debounce(() => this.reload(), searchDelayMs);
    this.#search = html('input', { type: 'search', placeholder: 'Search', 'aria-label': `Search ${title}`, maxlength: maxSearchLength, hidden: true, oninput });
    this.#items.onchange = ({ target }) => {
      const others = limit === 1 ? [] : this.#chosen.filter((value) => value !== target.value);
      choose(target.checked ? [...others, target.value] : others);
    };
    this.element = html('details.list', { open, 'aria-label': title, ontoggle: () => this.#loaded || this.reload() },
      html('summary', null, html('b', null, title), this.#summary), controls, this.#search, this.#items, this.#message);
  }

  /** Marks the chosen values. scope is a text that identifies the input of load; the list reloads when it changes. */
  show(chosen, scope = '', room = this.#options.limit) {
    this.#room = room;
    this.#chosen = chosen;
    this.#render();
    if (scope === this.#scope) return;
    this.#scope = scope;
    this.reload();
  }

  async reload() {
    this.#request.abort();
    this.#request = new AbortController();
    this.#loaded = this.element.open;
    this.element.ariaBusy = this.#loaded;
    if (!this.#loaded) return;
    const signal = AbortSignal.any([this.#options.signal, this.#request.signal]);
    const search = this.#search.value.trim();
    try {
      const found = await enqueue(() => this.#options.load(search, signal));
      if (signal.aborted) return;
      const isLong = found.length >= minSearchable;
      const rank = (item) => (isLong && this.#chosen.includes(item.value) ? 0 : 1); // a choice must not be scrolled out of sight
      this.#found = found.slice(0, maxListed).sort((a, b) => rank(a) - rank(b) || naturalOrder(a.label, b.label));
      if (isLong) this.#search.hidden = false;
      update(this.#message,
        found.length === 0 && note(search ? 'Nothing matches.' : this.#options.emptyText),
        found.length > maxListed && note(`Only ${maxListed} are listed. Search for the others.`));
      this.#render();
      this.#items.scrollTop = 0;
    } catch (error) {
      if (signal.aborted) return;
      this.#loaded = false;
      update(this.#message, notice('bad', 'Cannot load the list: ', error.message, ' Close it and open it to try again.'));
    }
    this.element.ariaBusy = false;
  }

  #render() {
    const { limit, itemOf, hideIfEmpty } = this.#options;
    const found = this.#found ?? [];
    const unlisted = this.#chosen.filter((value) => !found.some((item) => item.value === value));
    const items = [...unlisted.map(itemOf), ...found];
    update(this.#items, items.map(({ value, label, hint }) => html('label', null,
      html('input', { type: limit === 1 ? 'radio' : 'checkbox', name: this.#name, value }),
      html('span', null, label), hint && html('small.muted', null, hint))));
    // These are set as properties: update would replace an element whose attributes change, and it would lose the focus.
    const full = limit > 1 && this.#chosen.length >= this.#room;
    for (const input of this.#items.querySelectorAll('input')) {
      input.checked = this.#chosen.includes(input.value);
      input.disabled = full && !input.checked;
    }
    const labels = items.filter((item) => this.#chosen.includes(item.value)).map((item) => item.label);
    this.#summary.textContent = full ? `${limit}, which is the limit` : format.list(labels, 3);
    this.element.hidden = Boolean(hideIfEmpty && this.#found && items.length === 0 && !this.#search.value);
  }
}

const plainItem = (value) => ({ value, label: value === '' ? '(empty)' : value });

function tableItem({ database, table, mayHoldMetrics }) {
  return { value: tableKey({ database, table }), label: table, hint: mayHoldMetrics ? `Prometheus · ${database}` : database };
}

/** The lists. They show a view, and report each choice by calling change with the properties that differ. */
export class Picker {
  element;
  #signal;
  #change;
  #collapsed;
  #view;
  #source;
  #sourceLifetime = new AbortController();
  #chartsButton;
  #tables;
  #fields;
  #tagLists = new Map();
  #tagsScope;
  #tagsRequest = new AbortController();
  #tags = []; // the names of the source's tags
  #fieldsElement = html('div');
  #tagsElement = html('div');
  #tagsMessage = html('div');

  /** With collapsed, the lists start closed. showCharts scrolls to the charts, which a phone has above the lists. */
  constructor(signal, change, { collapsed, showCharts }) {
    this.#signal = signal;
    this.#change = change;
    this.#collapsed = collapsed;
    this.#chartsButton = html('button.primary', { onclick: showCharts }, 'Show the charts');
    const databases = html('select', { 'aria-label': 'Database', hidden: true, onchange: () => this.#tables.reload() },
      html('option', { value: '' }, 'All databases'));
    this.#tables = new List('Measurement', signal, {
      limit: 1,
      controls: databases,
      open: !collapsed,
      load: async (search, signal) => {
        if (databases.length === 1) databases.append(...(await listDatabases(signal)).map((name) => html('option', { value: name }, name)));
        databases.hidden = databases.length <= 2;
        return (await listTables(databases.value, search, signal)).map(tableItem);
      },
      itemOf: () => tableItem(this.#view),
      choose: ([value]) => {
        const [database, table] = JSON.parse(value);
        this.#collapsed = false;
        change(selectTable(this.#view, database, table));
      },
    });
    this.element = html('section.card.picker', null, this.#tables.element, this.#fieldsElement, this.#tagsElement, this.#tagsMessage, this.#chartsButton);
  }

  /** Shows a view. source is undefined while it is being opened. */
  show(view, source) {
    this.#view = view;
    this.#chartsButton.hidden = view.fields.length === 0;
    this.#tables.show(view.table ? [tableItem(view).value] : []);
    if (source !== this.#source) this.#setSource(source);
    if (!source) return;
    this.#fields.show(view.fields, source.schema, chartsLeft(view.others));
    this.#showTags();
    this.#loadTags();
  }

  #setSource(source) {
    this.#source = source;
    this.#sourceLifetime.abort();
    this.#sourceLifetime = new AbortController();
    this.#tags = [];
    this.#tagsScope = undefined;
    this.#tagLists.clear();
    for (const element of [this.#fieldsElement, this.#tagsElement, this.#tagsMessage]) element.replaceChildren();
    if (!source) return;
    this.#fields = new List(source.fieldNoun === 'metric' ? 'Metrics' : 'Fields', this.#sourceSignal(), {
      limit: maxFields,
      emptyText: 'There are no numbers, booleans or texts to chart.',
      open: !this.#collapsed,
      load: async (search, signal) => (await source.listFields(search, signal)).map(plainItem),
      choose: (fields) => {
        const modeOf = (field) => (this.#view.fields.includes(field) ? this.#view.modes.get(field) : source.initialMode(field));
        this.#change({ fields, modes: new Map(fields.map((field) => [field, modeOf(field)])) });
      },
    });
    this.#fieldsElement.append(this.#fields.element);
  }

  #sourceSignal() {
    return AbortSignal.any([this.#signal, this.#sourceLifetime.signal]);
  }

  /** Loads the names of the tags whenever the schema or the fields change. Metrics differ in their labels. */
  async #loadTags() {
    const source = this.#source;
    const { fields } = this.#view;
    const scope = `${source.fieldCondition(fields)} ${source.schema}`;
    if (scope === this.#tagsScope) return;
    this.#tagsScope = scope;
    this.#tagsRequest.abort();
    this.#tagsRequest = new AbortController();
    const signal = AbortSignal.any([this.#sourceSignal(), this.#tagsRequest.signal]);
    try {
      const tags = await enqueue(() => source.listTags(fields, signal));
      if (signal.aborted) return;
      this.#tags = tags;
      update(this.#tagsMessage, source.mayLackTags && notice('info', `These are the tags of ${maxSampledSeries} series. Others may have more.`));
      this.#showTags();
    } catch (error) {
      if (signal.aborted) return;
      this.#tagsScope = undefined;
      update(this.#tagsMessage, notice('bad', 'Cannot list the tags: ', error.message));
    }
  }

  /** Shows a list for each tag, and for each filter, so that a filter on an unknown tag can be cleared. */
  #showTags() {
    const { fields, filters } = this.#view;
    const tags = [...new Set([...this.#tags, ...filters.keys()])];
    const lists = tags.map((tag, i) => this.#tagLists.get(tag) ?? this.#newTagList(tag, i < maxOpenTags || filters.has(tag)));
    this.#tagLists = new Map(tags.map((tag, i) => [tag, lists[i]]));
    const unchanged = lists.length === this.#tagsElement.children.length && lists.every((list, i) => list.element === this.#tagsElement.children[i]);
    if (!unchanged) this.#tagsElement.replaceChildren(...lists.map((list) => list.element));
    for (const [tag, list] of this.#tagLists) {
      const otherFilters = [...filters].filter(([other]) => other !== tag);
      list.show(filters.get(tag) ?? [], JSON.stringify([this.#source.fieldCondition(fields), otherFilters]));
    }
  }

  #newTagList(tag, open) {
    const source = this.#source;
    return new List(tag === 'tbname' ? 'Table' : tag, this.#sourceSignal(), {
      limit: maxFilterValues,
      open: open && !this.#collapsed,
      hideIfEmpty: true,
      emptyText: tag === 'tbname' ? 'Generated names are not listed. Clear this one to choose by tags.' : undefined,
      load: async (search, signal) => (await source.listValues(tag, this.#view, search, signal)).map(plainItem),
      choose: (values) => {
        const filters = new Map(this.#view.filters).set(tag, values);
        if (values.length === 0) filters.delete(tag);
        const tooMany = filters.size > maxFilters;
        update(this.#tagsMessage, tooMany && notice('warn', `At most ${maxFilters} tags can have chosen values. Clear another one first.`));
        this.#change(tooMany ? {} : { filters });
      },
    });
  }
}
