// The elements of a Redis collection, as a table with one page at a time.

import { elements, groups } from './api.js';
import { bytesOf, isVisible, showKey, startOfText, textOf } from './bytes.js';
import { el, formatBytes, formatDateTime, formatDuration, formatInt, plural, tableOf } from './dom.js';
import { openEditor } from './element_editor.js';
import { formatJson } from './json.js';
import { navigate } from './route.js';

const PAGE_ELEMENTS = 50;
const SHOWN_BYTES = 1024;
const JSON_BYTES = 16_384;
const SHOWN_FIELDS = 20;
const COLUMNS = {
  list: ['position', 'value'], hash: ['field', 'value'], set: ['member'], zset: ['position', 'member', 'score'],
  stream: ['id', 'fields'],
};
// For the types that have an order: the names of their ends, and of a position.
const ORDERS = {
  list: ['Head', 'Tail', 'index'], zset: ['Lowest', 'Highest', 'rank'], stream: ['Oldest', 'Newest', 'ID'],
};

let formatsJson = true;

export class ElementTable {
  #read;
  #edit;
  #position;
  #cursors = [''];
  #page = null;
  /** The value of `#cursors` for which `#page` was read. */
  #pageCursors = null;
  #error = '';
  #loading = null;
  #onChange;
  #drawn = '';
  #tables = el('div', { class: 'tables' });

  /** `onChange` is called when the user has turned to another page, or has changed an element. */
  constructor(db, key, type, position, onChange) {
    this.type = type;
    this.#read = async (page, signal) => {
      const { body, isStale } = await elements(db, key, { limit: PAGE_ELEMENTS, ...page }, signal);
      return body.type === 'stream' && !isStale ? { ...body, ...(await groups(db, key, signal)) } : body;
    };
    this.#edit = (item) => openEditor(db, key, type, item, async () => (await this.load()) && onChange());
    this.#onChange = onChange;
    this.root = el('div', { class: 'collection' }, this.#createControls(), this.#tables);
    this.#setPosition(position);
  }

  /** Read the page at the last of `cursors`, by default the current page. Return false if a later call took over. */
  async load(cursors = this.#cursors) {
    this.#loading?.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    this.#cursors = cursors;
    try {
      [this.#page, this.#error] = [await this.#read({ ...this.#position, cursor: cursors.at(-1) }, signal), ''];
      this.#pageCursors = cursors;
    } catch (error) {
      if (!signal.aborted) [this.#page, this.#error] = [null, error.message];
    }
    return !signal.aborted;
  }

  /** Show the first page from a position. */
  async seek(position) {
    this.#setPosition(position);
    await this.#turn(['']);
  }

  get hasFailed() {
    return Boolean(this.#error);
  }

  /** The type and the length, for the line below the key. */
  get facts() {
    return [this.type, ...(this.#page ? [plural(this.#page.length, 'element')] : [])];
  }

  /** Update the controls and the tables. With `writes`, elements can be edited. */
  draw(writes) {
    const hasJumped = this.#position.start && this.#page?.elements.length;
    this.#control('Previous').ariaDisabled = this.#cursors.length < 2 && !hasJumped;
    this.#control('Next').ariaDisabled = !this.#page?.cursor;
    this.#control('JSON').ariaPressed = formatsJson;
    this.#control('Add').hidden = !writes;
    const focusable = () => [...this.#tables.querySelectorAll('[tabindex], button')];
    const focused = focusable().indexOf(document.activeElement);
    const content = JSON.stringify([this.#page?.elements, this.#error, writes, formatsJson]);
    const [table, ...others] = this.#tables.children;
    for (const other of others) other.remove();
    if (content !== this.#drawn) {
      const scrolled = table?.scrollTop ?? 0;
      this.#tables.replaceChildren(this.#table(writes));
      this.#tables.firstChild.scrollTo(0, scrolled);
      this.#drawn = content;
    }
    this.#tables.append(...this.#groupTables().filter(Boolean));
    focusable()[focused]?.focus({ preventScroll: true });
  }

  #control(name) {
    return this.root.querySelector(`[data-role=${name}]`);
  }

  #setPosition(position) {
    const ends = ORDERS[this.type]?.slice(0, 2);
    this.#position = ends ? position : {};
    if (!ends) return;
    this.#control('jump').value = position.start;
    for (const [at, name] of ends.entries()) this.#control(name).ariaPressed = Boolean(at) === position.reverse;
  }

  #createControls() {
    // Not `disabled`, which would drop the focus on the last page.
    const button = (name, act) => el('button', {
      type: 'button', 'data-role': name, click: ({ target }) => target.ariaDisabled !== 'true' && act(),
    }, name);
    const group = (label, ...buttons) => el('div', { class: 'choice', role: 'group', 'aria-label': label }, ...buttons);
    const go = (changes) => {
      navigate(changes);
      if (this.#cursors.length > 1) this.#turn(['']);      // the address was the same
    };
    const [first, last, unit] = ORDERS[this.type] ?? [];
    return el('div', { class: 'actions' },
      unit && group('Start at', button(first, () => go({ order: '', at: '' })),
        button(last, () => go({ order: 'desc', at: '' }))),
      unit && el('input', {
        'data-role': 'jump', placeholder: `Go to ${unit}`, 'aria-label': `Go to ${unit}`, enterkeyhint: 'go',
        keydown: ({ key, target }) => key === 'Enter' && go({ at: target.value.replace(/[\s,]/g, '') }),
      }),
      group('Page', button('Previous', () => this.#previous()),
        button('Next', () => this.#next())),
      group('Format', button('JSON', () => {
        formatsJson = !formatsJson;
        this.#onChange();
      })),
      button('Add', () => this.#edit()));
  }

  async #turn(cursors) {
    if (!await this.load(cursors)) return;
    this.#onChange();
    this.#tables.firstChild?.scrollTo(0, 0);
  }

  async #next() {
    if (this.#pageCursors === this.#cursors) await this.#turn([...this.#cursors, this.#page.cursor]);
  }

  /** Turn back. Before the target of a jump there is no cursor, so read in the other direction to find the start. */
  async #previous() {
    if (this.#cursors.length > 1) return this.#turn(this.#cursors.slice(0, -1));
    const startOf = (item) => `${item?.id ?? item?.position ?? ''}`;
    const start = startOf(this.#page.elements[0]);
    try {
      const before = await this.#read({ start, reverse: !this.#position.reverse, limit: PAGE_ELEMENTS + 1 });
      const isShown = this.root.checkVisibility() && !this.root.closest('[inert]');
      return isShown && navigate({ at: before.cursor ? startOf(before.elements.at(-1)) : '' });
    } catch (error) {
      [this.#page, this.#error] = [null, error.message];
      return this.#onChange();
    }
  }

  #table(writes) {
    if (!this.#page?.elements.length) {
      return el('p', { class: `nothing ${this.#error && 'bad'}` }, this.#error || 'This page has no elements.');
    }
    const columns = Object.fromEntries(COLUMNS[this.#page.type].map((name) => [name, (item) => cell(item, name)]));
    const edit = (item) => el('button', { type: 'button', class: 'link', click: () => this.#edit(item) }, 'Edit');
    return tableOf('Elements', writes ? { ...columns, edit } : columns, this.#page.elements, { 'data-role': 'table' });
  }

  /** Create the tables of a stream's consumer groups, and of their oldest pending entries. */
  #groupTables() {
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

/** Format one column of an element: as JSON, as it is, or marked and with the escapes of keys. */
function cell(item, name) {
  if (name === 'id' && /^\d{13}-/.test(item.id)) {
    return el('span', {}, item.id, el('small', {}, formatDateTime(parseInt(item.id, 10))));
  }
  if (['position', 'score', 'id'].includes(name)) return String(item[name]);
  if (name === 'fields') {
    const lines = item.fields.slice(0, SHOWN_FIELDS).map((pair) => [cell(pair, 'field'), ': ', cell(pair, 'value')]);
    if (item.fields.length > SHOWN_FIELDS) lines.push([`… (${formatInt(item.fields.length)} fields)`]);
    return el('span', {}, ...lines.flatMap((line) => ['\n', ...line]).slice(1));
  }
  const bytes = bytesOf(item, name);
  const json = formatsJson && bytes.length <= JSON_BYTES && formatJson(bytes);
  if (json) return json;
  const shown = startOfText(bytes, SHOWN_BYTES);
  const rest = shown.length < bytes.length ? `… (${formatBytes(bytes.length)})` : '';
  const text = textOf(shown);
  if (text !== null && isVisible(text + rest)) return text + rest;
  return el('span', { class: 'escaped' }, showKey(shown) + rest);
}
