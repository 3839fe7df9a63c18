// The elements of a Redis collection, as a table with one page at a time.

import { elements } from './api.js';
import { bytesOf, showKey } from './bytes.js';
import { el, formatBytes, formatInt } from './dom.js';

const PAGE_ELEMENTS = 50;
const SHOWN_BYTES = 1024;
const SHOWN_FIELDS = 20;
const COLUMNS = {
  list: ['position', 'value'], hash: ['field', 'value'], set: ['member'], zset: ['position', 'member', 'score'],
  stream: ['id', 'fields'],
};

export class ElementTable {
  #read;
  #cursors = [''];
  #page = null;
  #error = '';
  #loading = null;
  #onChange;

  /** `onChange` is called when the user has turned to another page. */
  constructor(db, key, type, onChange) {
    this.type = type;
    this.#read = (cursor, signal) => elements(db, key, { cursor, limit: PAGE_ELEMENTS }, signal);
    this.#onChange = onChange;
  }

  /** Read the page at the last of `cursors`, by default the current page. Return false if a later call took over. */
  async load(cursors = this.#cursors) {
    this.#loading?.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    this.#cursors = cursors;
    try {
      [this.#page, this.#error] = [(await this.#read(cursors.at(-1), signal)).body, ''];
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

  /** Create the buttons that turn the page. */
  pager() {
    const [before, next] = [this.#cursors.slice(0, -1), this.#page?.cursor];
    const button = (name, cursors) => el('button', {
      type: 'button', 'data-role': name, disabled: !cursors,
      click: async () => (await this.load(cursors)) && this.#onChange(),
    }, name);
    return el('div', { class: 'actions' },
      button('Previous', before.length > 0 && before), button('Next', next && [...this.#cursors, next]));
  }

  /** Create the table of the current page. */
  table() {
    if (!this.#page?.elements.length) {
      return el('p', { class: `nothing ${this.#error && 'bad'}` }, this.#error || 'This page has no elements.');
    }
    const columns = COLUMNS[this.#page.type];
    const row = (item) => el('tr', {},
      ...columns.map((name) => el('td', { 'data-column': name }, cell(item, name))));
    return el('div', { class: 'elements', tabindex: 0, role: 'region', 'aria-label': 'Elements', 'data-role': 'table' },
      el('table', {}, el('thead', {}, el('tr', {}, ...columns.map((name) => el('th', { scope: 'col' }, name)))),
        el('tbody', {}, ...this.#page.elements.map(row))));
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
