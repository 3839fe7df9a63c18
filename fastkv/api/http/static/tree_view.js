// Draws a KeyTree, and operates it by pointer and keyboard as a WAI-ARIA tree.

import { ApiError, lease } from './api.js';
import { abbreviate, compare, showKey } from './bytes.js';
import {
  $, childrenOf, el, formatBytes, formatInt, formatRemaining, plural, query, reconcile, required, setText,
} from './dom.js';
import { Folder, Key } from './key_tree.js';

/** @import { KeyTree } from './key_tree.js' */
/** @typedef {Key | Folder | Rest} Row */

const LONG_KEY_CHARS = 24;
const KEY_END_CHARS = 8;
const MAX_INDENT = 8;
const LEASES = 10;
const LEASES_MS = 3000;

/** @param {Folder} folder */
const isSearching = (folder) => Boolean(folder.loading && !folder.loading.isRefresh);
/**
 * @param {Row} entry
 * @returns {number}
 */
const depthOf = (entry) => (entry.parent ? 1 + depthOf(entry.parent) : 0);

/** The last row of an incomplete folder, which shows its state. */
class Rest {
  /** @param {Folder} parent */
  constructor(parent) {
    this.id = `rest ${parent.id}`;
    this.parent = parent;
  }
}

/**
 * List the visible rows below a folder.
 * @param {Folder} folder
 * @param {number} now
 * @returns {Row[]}
 */
function rowsOf(folder, now) {
  const rows = folder.entries.filter((entry) => entry instanceof Folder || !entry.gone || entry.markedUntil > now)
    .flatMap((entry) => [entry, ...(entry instanceof Folder && entry.isOpen ? rowsOf(entry, now) : [])]);
  const isIncomplete = folder.next || (folder.parent && (folder.error || isSearching(folder)));
  return isIncomplete ? [...rows, new Rest(folder)] : rows;
}

export class TreeView {
  #host = $('list');
  /** @type {KeyTree | null} */
  #tree = null;
  /** @type {Row[]} */
  #rows = [];
  #onSelect;
  /** @type {Map<LeaseId | undefined, number | null>} */
  #leases = new Map();
  #leasesAt = -LEASES_MS;

  /**
   * `onSelect(key, isPassing)` is called for a click on a key, or with `isPassing` when an arrow key moves to it.
   * @param {(key: Bytes, isPassing: boolean) => void} onSelect
   */
  constructor(onSelect) {
    this.#onSelect = onSelect;
    this.#host.addEventListener('click', (event) => this.#activate(this.#rows[this.#indexOf(event.target)]));
    this.#host.addEventListener('keydown', (event) => this.#onKey(event));
  }

  /**
   * Draw a tree in which the key `chosen`, if any, is selected.
   * @param {KeyTree} tree
   * @param {Bytes | null} chosen
   */
  show(tree, chosen) {
    const now = performance.now();
    const focused = this.#indexOf(document.activeElement);
    this.#tree = tree;
    this.#rows = rowsOf(tree.root, now);
    this.#host.ariaBusy = String([tree.root, ...this.#rows].some((row) => row instanceof Folder && isSearching(row)));
    /** @param {Row} entry */
    const idOf = (entry) => `${entry.id} ${depthOf(entry)} ${required(entry.parent).omitted}`;
    reconcile(this.#host, this.#rows, idOf, createRow, (row, entry) => {
      if (entry instanceof Rest) {
        setText(row, entry.parent.error || (isSearching(entry.parent) ? 'Searching…' : 'More keys'));
      } else if (entry instanceof Folder) updateFolder(row, entry);
      else this.#updateKey(row, entry, chosen, now);
    });
    if (focused >= 0 && !this.#host.contains(document.activeElement)) {
      const rows = childrenOf(this.#host);
      (rows[focused] ?? rows.at(-1) ?? $('pattern')).focus({ preventScroll: true });
    }
    this.#setTabStop();
  }

  get selectedRow() {
    return query(this.#host, '[aria-selected=true]');
  }

  /**
   * Move the focus to a row, and select it if it is a key.
   * @param {number} index
   */
  moveTo(index) {
    const entry = this.#rows[index];
    childrenOf(this.#host)[index]?.focus();
    this.#setTabStop();
    if (entry instanceof Key) this.#onSelect(entry.bytes, true);
  }

  /** Fetch the remaining times of the first leases, unless they are recent. */
  async updateLeases() {
    const ids = [...new Set(this.#rows.flatMap((row) => (row instanceof Key && !row.gone && row.lease) || []))];
    if (!ids.length || performance.now() - this.#leasesAt < LEASES_MS) return;
    this.#leasesAt = performance.now();
    /**
     * @param {LeaseId} id
     * @returns {Promise<[LeaseId, number | null]>}
     */
    const read = (id) => lease(id).then(({ ttl }) => [id, performance.now() + 1000 * ttl], (error) => {
      if (!(error instanceof ApiError)) throw error;
      return [id, null];      // it has expired, or belongs to another user
    });
    this.#leases = new Map(await Promise.all(ids.slice(0, LEASES).map(read)));
  }

  /** @param {EventTarget | null} target */
  #indexOf(target) {
    const row = target instanceof Element && target.closest('li');
    return row ? childrenOf(this.#host).indexOf(row) : -1;
  }

  #setTabStop() {
    const rows = childrenOf(this.#host);
    const stop = rows[this.#indexOf(document.activeElement)] ?? this.selectedRow ?? rows[0];
    for (const row of rows) row.tabIndex = row === stop ? 0 : -1;
  }

  /**
   * @param {HTMLElement} row
   * @param {Key} key
   * @param {Bytes | null} chosen
   * @param {number} now
   */
  #updateKey(row, key, chosen, now) {
    const [, expiry, size] = row.children;
    const expiresAt = key.expiresAt ?? this.#leases.get(key.lease);
    const labels = [key.lease && 'lease', expiresAt && `${formatRemaining(expiresAt - now)} left`];
    row.className = key.gone ? 'gone' : key.markedUntil > now ? 'changed' : '';
    row.ariaSelected = String(chosen !== null && compare(chosen, key.bytes) === 0);
    setText(expiry, key.gone ? '' : labels.filter(Boolean).join(', '));
    const format = ['string', 'json'].includes(key.type) ? formatBytes : formatInt;
    setText(size, key.gone || `${key.type} · ${format(key.length)}`);
  }

  /** @param {Row | undefined} entry */
  #activate(entry) {
    if (entry instanceof Key) this.#onSelect(entry.bytes, false);
    else if (entry instanceof Folder && entry.isOpen) this.#tree?.collapse(entry);
    else if (entry instanceof Folder) this.#tree?.open(entry);
    else if (entry?.parent.next && !isSearching(entry.parent)) this.#tree?.more(entry.parent);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const at = this.#indexOf(event.target);
    const entry = this.#rows[at];
    const action = {
      ArrowDown: () => this.moveTo(at + 1),
      ArrowUp: () => (at ? this.moveTo(at - 1) : $('pattern').focus()),
      ArrowRight: () => entry instanceof Folder && (entry.isOpen ? this.moveTo(at + 1) : this.#activate(entry)),
      ArrowLeft: () => (entry instanceof Folder && entry.isOpen
        ? this.#activate(entry) : this.moveTo(this.#rows.indexOf(required(entry.parent)))),
      Home: () => this.moveTo(0),
      End: () => this.moveTo(this.#rows.length - 1),
      Enter: () => this.#activate(entry),
      ' ': () => this.#activate(entry),
    }[event.key];
    if (!entry || !action || event.altKey || event.metaKey) return;      // with an arrow, these mean back or forward
    event.preventDefault();
    action();
  }
}

/** @param {Row} entry */
function createRow(entry) {
  const isRest = entry instanceof Rest;
  const row = el('li', { role: 'treeitem', tabindex: -1, 'aria-level': depthOf(entry), class: isRest && 'rest' });
  row.style.setProperty('--depth', `${Math.min(depthOf(entry) - 1, MAX_INDENT)}`);
  if (isRest) return row;
  const digits = entry instanceof Folder && entry.numbered ? '0…9' : '';
  const chars = [...(showKey(entry.bytes.subarray(required(entry.parent).omitted)) + digits || showKey(entry.bytes))];
  // The end of a long key stays visible, because such keys often differ only there.
  const parts = chars.length > LONG_KEY_CHARS ? [chars.slice(0, -KEY_END_CHARS), chars.slice(-KEY_END_CHARS)] : [chars];
  row.title = abbreviate(showKey(entry.bytes)) + digits;
  row.append(el('span', { class: 'name' }, ...parts.map((part) => el('span', {}, part.join('')))),
    el('small', { class: 'expiry' }), el('small', { class: 'size' }));
  return row;
}

/**
 * @param {HTMLElement} row
 * @param {Folder} folder
 */
function updateFolder(row, { isOpen, count, hasMore }) {
  row.ariaExpanded = String(isOpen);
  setText(required(row.lastChild), hasMore ? `${formatInt(count)}+ keys` : plural(count, 'key'));
}
