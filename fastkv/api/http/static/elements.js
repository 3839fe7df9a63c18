// The elements of a Redis collection, as a table with one page at a time.

import { elements, groups } from './api.js';
import { bytesOf, showKey } from './bytes.js';
import { el, formatBytes, formatDuration, formatInt, tableOf } from './dom.js';
import { openEditor } from './element_editor.js';

const PAGE_ELEMENTS = 50;
const SHOWN_BYTES = 1024;
const SHOWN_FIELDS = 20;
const COLUMNS = {
  list: ['position', 'value'], hash: ['field', 'value'], set: ['member'], zset: ['position', 'member', 'score'],
  stream: ['id', 'fields'],
};

export class ElementTable {
  #read;
  #edit;
  #cursors = [''];
  #page = null;
  #error = '';
  #loading = null;
  #onChange;

  /** `onChange` is called when the user has turned to another page, or has changed an element. */
  constructor(db, key, type, onChange) {
    this.type = type;
    this.#read = async (cursor, signal) => {
      const { body, isStale } = await elements(db, key, { cursor, limit: PAGE_ELEMENTS }, signal);
      return body.type === 'stream' && !isStale ? { ...body, ...(await groups(db, key, signal)) } : body;
    };
    this.#edit = (item) => openEditor(db, key, type, item, async () => (await this.load()) && onChange());
    this.#onChange = onChange;
  }

  /** Read the page at the last of `cursors`, by default the current page. Return false if a later call took over. */
  async load(cursors = this.#cursors) {
    this.#loading?.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    this.#cursors = cursors;
    try {
      [this.#page, this.#error] = [await this.#read(cursors.at(-1), signal), ''];
    } catch (error) {
      if (!signal.aborted) [this.#page, this.#error] = [null, error.message];
    }
    return !signal.aborted;
  }

  /** The type and the length, for the line below the key. */
  get facts() {
    const length = this.#page?.length;
    return [this.type, ...(this.#page ? [`${formatInt(length)} element${length === 1 ? '' : 's'}`] : [])];
  }

  /** Create the buttons that turn the page and, with `writes`, the one that adds an element. */
  pager(writes) {
    const [before, next] = [this.#cursors.slice(0, -1), this.#page?.cursor];
    const button = (name, cursors) => el('button', {
      type: 'button', 'data-role': name, disabled: !cursors,
      click: async () => (await this.load(cursors)) && this.#onChange(),
    }, name);
    return el('div', { class: 'actions' },
      button('Previous', before.length > 0 && before), button('Next', next && [...this.#cursors, next]),
      writes ? el('button', { type: 'button', 'data-role': 'add', click: () => this.#edit() }, 'Add') : null);
  }

  /** Create the table of the current page. */
  table(writes) {
    if (!this.#page?.elements.length) {
      return el('p', { class: `nothing ${this.#error && 'bad'}` }, this.#error || 'This page has no elements.');
    }
    const columns = Object.fromEntries(COLUMNS[this.#page.type].map((name) => [name, (item) => cell(item, name)]));
    const edit = (item) => el('button', { type: 'button', class: 'link', click: () => this.#edit(item) }, 'Edit');
    return tableOf('Elements', writes ? { ...columns, edit } : columns, this.#page.elements, { 'data-role': 'table' });
  }

  /** Create the tables of a stream's consumer groups, and of their oldest pending entries. */
  groupTables() {
    const shown = this.#page?.groups ?? [];
    const pending = shown.flatMap((each) => each.oldest_pending.map((entry) => ({ ...each, ...entry })));
    const group = (item) => cell(item, 'name');
    return [
      shown.length && tableOf('Consumer groups', {
        group, consumers: (item) => item.consumers, lag: (item) => (item.lag === null ? '?' : formatInt(item.lag)),
        pending: (item) => formatInt(item.pending), delivered: (item) => item.last_delivered_id,
      }, shown, { 'data-role': 'groups' }),
      pending.length && tableOf('Oldest pending entries', {
        'oldest pending': (item) => item.id, group, consumer: (item) => cell(item, 'consumer'),
        idle: (item) => formatDuration(item.idle_ms), deliveries: (item) => item.deliveries,
      }, pending, { 'data-role': 'pending' }),
    ];
  }
}

/** Format one column of an element, with the escapes of keys. */
function cell(item, name) {
  if (['position', 'score', 'id'].includes(name)) return String(item[name]);
  if (name === 'fields') {
    const lines = item.fields.slice(0, SHOWN_FIELDS).map((pair) => `${cell(pair, 'field')}: ${cell(pair, 'value')}`);
    if (item.fields.length > SHOWN_FIELDS) lines.push(`… (${formatInt(item.fields.length)} fields)`);
    return lines.join('\n');
  }
  const bytes = bytesOf(item, name);
  const text = showKey(bytes.subarray(0, SHOWN_BYTES));
  return bytes.length > SHOWN_BYTES ? `${text}… (${formatBytes(bytes.length)})` : text;
}
