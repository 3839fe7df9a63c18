// Draws a KeyTree, and operates it by pointer and keyboard as a WAI-ARIA tree.

import { ApiError, lease } from './api.js';
import { abbreviate, compare, showKey } from './bytes.js';
import { $, el, formatBytes, formatInt, formatRemaining, plural, reconcile, setText } from './dom.js';
import { Folder } from './key_tree.js';

const LONG_KEY_CHARS = 24;
const KEY_END_CHARS = 8;
const MAX_INDENT = 8;
const LEASES = 10;
const LEASES_MS = 3000;

const isSearching = (folder) => Boolean(folder.loading && !folder.loading.isRefresh);
const depthOf = (entry) => (entry.parent ? 1 + depthOf(entry.parent) : 0);

/** List the visible rows below a folder: keys, folders, and `isRest` for the state of an incomplete folder. */
function rowsOf(folder, now) {
  const rows = folder.entries.filter((entry) => !entry.gone || entry.markedUntil > now)
    .flatMap((entry) => [entry, ...(entry.isOpen ? rowsOf(entry, now) : [])]);
  const isIncomplete = folder.next || (folder.parent && (folder.error || isSearching(folder)));
  return isIncomplete ? [...rows, { id: `rest ${folder.id}`, parent: folder, isRest: true }] : rows;
}

export class TreeView {
  #host = $('list');
  #tree = null;
  #rows = [];
  #onSelect;
  #leases = new Map();
  #leasesAt = -LEASES_MS;

  /** `onSelect(key, isPassing)` is called for a click on a key, or with `isPassing` when an arrow key moves to it. */
  constructor(onSelect) {
    this.#onSelect = onSelect;
    this.#host.addEventListener('click', (event) => this.#activate(this.#rows[this.#indexOf(event.target)]));
    this.#host.addEventListener('keydown', (event) => this.#onKey(event));
  }

  /** Draw a tree in which the key `chosen`, if any, is selected. */
  show(tree, chosen) {
    const now = performance.now();
    const focused = this.#indexOf(document.activeElement);
    [this.#tree, this.#rows] = [tree, rowsOf(tree.root, now)];
    this.#host.ariaBusy = isSearching(tree.root) || this.#rows.some(isSearching);
    const idOf = (entry) => `${entry.id} ${depthOf(entry)} ${entry.parent.omitted}`;
    reconcile(this.#host, this.#rows, idOf, createRow, (row, entry) => {
      if (entry.isRest) setText(row, entry.parent.error || (isSearching(entry.parent) ? 'Searching…' : 'More keys'));
      else if (entry instanceof Folder) updateFolder(row, entry);
      else this.#updateKey(row, entry, chosen, now);
    });
    if (focused >= 0 && !this.#host.contains(document.activeElement)) {
      (this.#host.children[focused] ?? this.#host.lastElementChild ?? $('pattern')).focus({ preventScroll: true });
    }
    this.#setTabStop();
  }

  get selectedRow() {
    return this.#host.querySelector('[aria-selected=true]');
  }

  /** Move the focus to a row, and select it if it is a key. */
  moveTo(index) {
    const entry = this.#rows[index];
    this.#host.children[index]?.focus();
    this.#setTabStop();
    if (entry?.type) this.#onSelect(entry.bytes, true);
  }

  /** Fetch the remaining times of the first leases, unless they are recent. */
  async updateLeases() {
    const ids = [...new Set(this.#rows.filter((key) => key.lease && !key.gone).map((key) => key.lease))];
    if (!ids.length || performance.now() - this.#leasesAt < LEASES_MS) return;
    this.#leasesAt = performance.now();
    const read = (id) => lease(id).then(({ ttl }) => [id, performance.now() + 1000 * ttl], (error) => {
      if (!(error instanceof ApiError)) throw error;
      return [id, null];      // it has expired, or belongs to another user
    });
    this.#leases = new Map(await Promise.all(ids.slice(0, LEASES).map(read)));
  }

  #indexOf(element) {
    return [...this.#host.children].indexOf(element.closest('li'));
  }

  #setTabStop() {
    const rows = [...this.#host.children];
    const stop = rows[this.#indexOf(document.activeElement)] ?? this.selectedRow ?? rows[0];
    for (const row of rows) row.tabIndex = row === stop ? 0 : -1;
  }

  #updateKey(row, key, chosen, now) {
    const [, expiry, size] = row.children;
    const expiresAt = key.expiresAt ?? this.#leases.get(key.lease);
    const labels = [key.lease && 'lease', expiresAt && `${formatRemaining(expiresAt - now)} left`];
    row.className = key.gone ? 'gone' : key.markedUntil > now ? 'changed' : '';
    row.ariaSelected = chosen !== null && compare(chosen, key.bytes) === 0;
    setText(expiry, key.gone ? '' : labels.filter(Boolean).join(', '));
    setText(size, key.gone || `${key.type} · ${(key.type === 'string' ? formatBytes : formatInt)(key.length)}`);
  }

  #activate(entry) {
    if (entry?.type) this.#onSelect(entry.bytes, false);
    else if (entry?.isOpen) this.#tree.collapse(entry);
    else if (entry instanceof Folder) this.#tree.open(entry);
    else if (entry?.parent.next && !isSearching(entry.parent)) this.#tree.more(entry.parent);
  }

  #onKey(event) {
    const at = this.#indexOf(event.target);
    const entry = this.#rows[at];
    const action = {
      ArrowDown: () => this.moveTo(at + 1),
      ArrowUp: () => (at ? this.moveTo(at - 1) : $('pattern').focus()),
      ArrowRight: () => entry instanceof Folder && (entry.isOpen ? this.moveTo(at + 1) : this.#activate(entry)),
      ArrowLeft: () => (entry.isOpen ? this.#activate(entry) : this.moveTo(this.#rows.indexOf(entry.parent))),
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

function createRow(entry) {
  const row = el('li', { role: 'treeitem', tabindex: -1, 'aria-level': depthOf(entry), class: entry.isRest && 'rest' });
  row.style.setProperty('--depth', Math.min(depthOf(entry) - 1, MAX_INDENT));
  if (entry.isRest) return row;
  const digits = entry.numbered ? '0…9' : '';
  const chars = [...(showKey(entry.bytes.subarray(entry.parent.omitted)) + digits || showKey(entry.bytes))];
  // The end of a long key stays visible, because such keys often differ only there.
  const parts = chars.length > LONG_KEY_CHARS ? [chars.slice(0, -KEY_END_CHARS), chars.slice(-KEY_END_CHARS)] : [chars];
  row.title = abbreviate(showKey(entry.bytes)) + digits;
  row.append(el('span', { class: 'name' }, ...parts.map((part) => el('span', {}, part.join('')))),
    el('small', { class: 'expiry' }), el('small', { class: 'size' }));
  return row;
}

function updateFolder(row, { isOpen, count, hasMore }) {
  row.ariaExpanded = isOpen;
  setText(row.lastChild, hasMore ? `${formatInt(count)}+ keys` : plural(count, 'key'));
}
