// The elements of a Redis collection, as a table with one page at a time.

import { asApiError, elements, groups } from './api.js';
import { bytesOf, isVisible, showKey, startOfText, textOf } from './bytes.js';
import {
  el, focusedElement, formatBytes, formatDateTime, formatDuration, formatInt, plural, query, queryAll, required,
  tableOf,
} from './dom.js';
import { openEditor } from './element_editor.js';
import { findElements } from './element_search.js';
import { formatJson } from './json.js';
import { Pace } from './pace.js';
import { navigate } from './route.js';

/** @typedef {ElementPage & {groups?: ConsumerGroup[]}} Page */

const PAGE_ELEMENTS = 50;
const SHOWN_BYTES = 1024;
const JSON_BYTES = 16_384;
const SHOWN_FIELDS = 20;
/** @type {Record<CollectionType, Column[]>} */
const COLUMNS = {
  list: ['position', 'value'], hash: ['field', 'value'], set: ['member'], zset: ['position', 'member', 'score'],
  stream: ['id', 'fields'],
};
// For the types that have an order: the names of their ends, and of a position.
/** @type {Partial<Record<CollectionType, string[]>>} */
const ORDERS = {
  list: ['Head', 'Tail', 'index'], zset: ['Lowest', 'Highest', 'rank'], stream: ['Oldest', 'Newest', 'ID'],
};
/** @type {Partial<Record<CollectionType, string>>} */
const SEARCHED = { hash: 'field', set: 'member', zset: 'member' };
// Repeating a search takes at most a tenth of the time.
const SEARCH_SHARE = 10;

let formatsJson = true;

export class ElementTable {
  /** @type {(page: Position & {cursor?: string, limit?: number}, signal?: AbortSignal) => Promise<Page>} */
  #read;
  /** @type {(item?: CollectionElement) => void} */
  #edit;
  /** @type {Position} */
  #position = {};
  #cursors = [''];
  /** @type {Page | null} */
  #page = null;
  /**
   * The value of `#cursors` for which `#page` was read.
   * @type {string[] | null}
   */
  #pageCursors = null;
  #error = '';
  /** @type {AbortController | null} */
  #loading = null;
  #onChange;
  #drawn = '';
  #searches = new Pace(SEARCH_SHARE);
  #isOld = false;
  #tables = el('div', { class: 'tables' });

  /**
   * `onChange` is called when the user has turned to another page, or has changed an element.
   * @param {string} db
   * @param {Bytes} key
   * @param {CollectionType} type
   * @param {Position} position
   * @param {() => void} onChange
   */
  constructor(db, key, type, position, onChange) {
    this.type = type;
    this.#read = async ({ find, ...page }, signal) => {
      if (find) return findElements(db, key, type, find, page.cursor ?? '', signal);
      const { body, isStale } = await elements(db, key, { limit: PAGE_ELEMENTS, ...page }, signal);
      return body.type === 'stream' && !isStale ? { ...body, ...(await groups(db, key, signal)) } : body;
    };
    this.#edit = (item) => openEditor(db, key, type, item, async () => (await this.load()) && onChange());
    this.#onChange = onChange;
    this.root = el('div', { class: 'collection' }, this.#createControls(), this.#tables);
    this.#setPosition(position);
  }

  /** Read the page again, unless that would repeat a long search too soon. */
  async refresh() {
    this.#isOld = !this.#searches.allows();
    if (this.#isOld) return;
    if (!this.#position.find) await this.load();
    else await this.#searches.run(() => this.load());
  }

  /** Read the page at the last of `cursors`, by default the current page. Return false if a later call took over. */
  async load(cursors = this.#cursors) {
    this.#loading?.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    this.#cursors = cursors;
    try {
      this.#page = await this.#read({ ...this.#position, cursor: cursors.at(-1) }, signal);
      this.#error = '';
      this.#pageCursors = cursors;
    } catch (error) {
      if (!signal.aborted) this.#fail(error);
    }
    return !signal.aborted;
  }

  /**
   * Show the first page from a position.
   * @param {Position} position
   */
  async seek(position) {
    this.#setPosition(position);
    await this.#turn(['']);
  }

  /** Whether it should be read again even if the key has not changed. */
  get isOutdated() {
    return Boolean(this.#error) || this.#isOld;
  }

  /** The type and the length, for the line below the key. */
  get facts() {
    return [this.type, ...(this.#page ? [plural(this.#page.length, 'element')] : [])];
  }

  /**
   * Update the controls and the tables. With `writes`, elements can be edited.
   * @param {boolean} writes
   */
  draw(writes) {
    const hasJumped = this.#position.start && this.#page?.elements.length;
    this.#control('Previous').ariaDisabled = String(this.#cursors.length < 2 && !hasJumped);
    this.#control('Next').ariaDisabled = String(!this.#page?.cursor);
    this.#control('JSON').ariaPressed = String(formatsJson);
    this.#control('Add').hidden = !writes;
    const focusable = () => queryAll(this.#tables, '[tabindex], button');
    const focused = focusable().indexOf(focusedElement());
    const content = JSON.stringify([this.#page?.elements, this.#error, writes, formatsJson, this.#position.find]);
    const [table, ...others] = this.#tables.children;
    for (const other of others) other.remove();
    if (content !== this.#drawn) {
      const scrolled = table?.scrollTop ?? 0;
      this.#tables.replaceChildren(this.#table(writes));
      this.#tables.children[0].scrollTo(0, scrolled);
      this.#drawn = content;
    }
    this.#tables.append(...this.#groupTables().filter((each) => each !== null));
    focusable()[focused]?.focus({ preventScroll: true });
  }

  /** @param {unknown} error */
  #fail(error) {
    this.#page = null;
    this.#error = asApiError(error).message;
  }

  /** @param {string} name */
  #control(name) {
    return required(query(this.root, `[data-role=${name}]`));
  }

  /** @param {Position} position */
  #setPosition(position) {
    const ends = ORDERS[this.type]?.slice(0, 2);
    const find = SEARCHED[this.type] && position.find;
    this.#position = find ? { find } : ends ? position : {};
    this.#searches = new Pace(SEARCH_SHARE);
    for (const input of this.root.querySelectorAll('input')) {
      input.value = (input.dataset.role === 'find' ? find : this.#position.start) ?? '';
    }
    if (!ends) return;
    for (const [at, name] of ends.entries()) this.#control(name).ariaPressed = String(Boolean(at) === position.reverse);
  }

  /** @returns {HTMLElement} */
  #createControls() {
    // Not `disabled`, which would drop the focus on the last page.
    /**
     * @param {string} name
     * @param {() => unknown} act
     */
    const button = (name, act) => el('button', {
      type: 'button', 'data-role': name, click: ({ target }) => target.ariaDisabled !== 'true' && act(),
    }, name);
    /**
     * @param {string} label
     * @param {...HTMLElement} buttons
     */
    const group = (label, ...buttons) => el('div', { class: 'choice', role: 'group', 'aria-label': label }, ...buttons);
    /** @param {LinkParams} changes */
    const go = (changes) => {
      navigate({ find: '', ...changes });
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
      SEARCHED[this.type] && el('input', {
        'data-role': 'find', placeholder: `Find a ${SEARCHED[this.type]}`, 'aria-label': `Find a ${SEARCHED[this.type]}`,
        enterkeyhint: 'search', spellcheck: 'false',
        keydown: ({ key, target }) => key === 'Enter' && go({ find: target.value, at: '', order: '' }),
      }),
      group('Page', button('Previous', () => this.#previous()),
        button('Next', () => this.#next())),
      group('Format', button('JSON', () => {
        formatsJson = !formatsJson;
        this.#onChange();
      })),
      button('Add', () => this.#edit()));
  }

  /** @param {string[]} cursors */
  async #turn(cursors) {
    if (!await this.load(cursors)) return;
    this.#onChange();
    this.#tables.firstElementChild?.scrollTo(0, 0);
  }

  async #next() {
    const cursor = this.#page?.cursor;
    if (cursor && this.#pageCursors === this.#cursors) await this.#turn([...this.#cursors, cursor]);
  }

  /** Turn back. Before the target of a jump there is no cursor, so read in the other direction to find the start. */
  async #previous() {
    if (this.#cursors.length > 1) return this.#turn(this.#cursors.slice(0, -1));
    /** @param {CollectionElement | undefined} item */
    const startOf = (item) => `${item?.id ?? item?.position ?? ''}`;
    const start = startOf(required(this.#page).elements[0]);
    try {
      const before = await this.#read({ start, reverse: !this.#position.reverse, limit: PAGE_ELEMENTS + 1 });
      const isShown = this.root.checkVisibility() && !this.root.closest('[inert]');
      return isShown && navigate({ at: before.cursor ? startOf(before.elements.at(-1)) : '' });
    } catch (error) {
      this.#fail(error);
      return this.#onChange();
    }
  }

  /** @param {boolean} writes */
  #table(writes) {
    if (!this.#page?.elements.length) {
      const none = this.#page?.cursor ? 'Nothing found so far. Next continues the search.' : 'Nothing found.';
      const text = this.#error || (this.#position.find ? none : 'This page has no elements.');
      return el('p', { class: `nothing ${this.#error && 'bad'}` }, text);
    }
    const names = COLUMNS[this.#page.type].filter((name) => name !== 'position' || !this.#position.find);
    /** @type {Columns<CollectionElement>} */
    const columns = Object.fromEntries(names.map((name) => [name, (item) => cell(item, name)]));
    /** @param {CollectionElement} item */
    const edit = (item) => el('button', { type: 'button', class: 'link', click: () => this.#edit(item) }, 'Edit');
    return tableOf('Elements', writes ? { ...columns, edit } : columns, this.#page.elements, { 'data-role': 'table' });
  }

  /** Create the tables of a stream's consumer groups, and of their oldest pending entries. */
  #groupTables() {
    const shown = this.#page?.groups ?? [];
    const pending = shown.flatMap((each) => each.oldest_pending.map((entry) => ({ ...each, ...entry })));
    /** @param {ConsumerGroup} item */
    const group = (item) => formatCell(bytesOf(item, 'name'));
    return [
      !shown.length ? null : tableOf('Consumer groups', {
        group, consumers: (item) => item.consumers, lag: (item) => (item.lag === null ? '?' : formatInt(item.lag)),
        pending: (item) => formatInt(item.pending), delivered: (item) => item.last_delivered_id,
      }, shown, { 'data-role': 'groups' }),
      !pending.length ? null : tableOf('Oldest pending entries', {
        'oldest pending': (item) => item.id, group, consumer: (item) => formatCell(bytesOf(item, 'consumer')),
        idle: (item) => formatDuration(item.idle_ms), deliveries: (item) => item.deliveries,
      }, pending, { 'data-role': 'pending' }),
    ];
  }
}

/**
 * Format one column of an element.
 * @param {CollectionElement} item
 * @param {Column} name
 * @returns {HTMLElement | string}
 */
function cell(item, name) {
  if (name === 'id' && item.id && /^\d{13}-/.test(item.id)) {
    return el('span', {}, item.id, el('small', {}, formatDateTime(parseInt(item.id, 10))));
  }
  if (name === 'position' || name === 'score' || name === 'id') return String(item[name]);
  if (name === 'fields') {
    const fields = required(item.fields);
    const lines = fields.slice(0, SHOWN_FIELDS).map((pair) => [cell(pair, 'field'), ': ', cell(pair, 'value')]);
    if (fields.length > SHOWN_FIELDS) lines.push([`… (${formatInt(fields.length)} fields)`]);
    return el('span', {}, ...lines.flatMap((line) => ['\n', ...line]).slice(1));
  }
  return formatCell(bytesOf(item, name));
}

/**
 * Format bytes as JSON, as they are, or marked and with the escapes of keys.
 * @param {Bytes} bytes
 */
function formatCell(bytes) {
  const json = formatsJson && bytes.length <= JSON_BYTES && formatJson(bytes);
  if (json) return json;
  const shown = startOfText(bytes, SHOWN_BYTES);
  const rest = shown.length < bytes.length ? `… (${formatBytes(bytes.length)})` : '';
  const text = textOf(shown);
  if (text !== null && isVisible(text + rest)) return text + rest;
  return el('span', { class: 'escaped' }, showKey(shown) + rest);
}
