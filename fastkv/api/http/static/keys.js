// The key browser: a live, sorted list of the keys with a prefix, next to the selected key's value.
//
// A watch keeps the visible range current. A hidden or paused page closes its watch, because a browser allows only a
// few connections per host across all tabs.

import { lease, list, watch } from './api.js';
import { abbreviate, parseKey, toBase64 } from './bytes.js';
import { DatabaseSelector } from './databases.js';
import { $, el, formatInt, formatRemaining, reconcile, setText } from './dom.js';
import { KeyList, keyOf } from './key_list.js';
import { KeySizes } from './key_sizes.js';
import { ValuePane } from './value.js';

const PAGE = 100;
const TYPING_MS = 250;
const SHOW_MS = 100;
// Without a watch (it failed, or changes were too frequent), the keys are scanned again at this interval.
const REFRESH_MS = 1500;
const MAX_CHANGES_PER_POLL = 1000;
const QUIET_MS = 10_000;
// A bounded scan that fits in one page leaves no view open on the node. This is the size of one page.
const REFRESHED_KEYS = 1000;
const LONG_KEY_CHARS = 60;
const KEY_END_CHARS = 12;
const LEASES = 10;
const LEASES_MS = 3000;

export class KeyBrowser {
  #keys = new KeyList();
  #sizes = new KeySizes(() => this.#showSoon());
  #hasMore = false;
  #prefix = new Uint8Array();
  #chosen = null;
  #revision = null;
  #listedAt = 0;
  #pending = null;
  #timer = 0;
  #watch = null;
  #isStale = false;
  #isLost = false;
  #isPaused = false;
  #seenRevision = 0;
  #eventCount = 0;
  #isValueOld = false;
  #quietUntil = 0;
  #error = '';
  #renderTimer = 0;
  #leases = new Map();
  #leasesAt = 0;
  #databases = new DatabaseSelector(() => this.#onDatabaseSelected());
  #pane = new ValuePane(this.#databases.db, (key) => this.#onWritten(key));

  constructor() {
    $('prefix').addEventListener('input', () => {
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.search(), TYPING_MS);
    });
    $('prefix').addEventListener('keydown', (event) => {
      if (event.key === 'ArrowDown') this.#moveFocus(event, $('list').querySelector('button'));
      if (event.key === 'Enter') this.search();
    });
    $('list').addEventListener('keydown', (event) => {
      const row = event.target.closest('li');
      if (event.key === 'ArrowDown') this.#moveFocus(event, row?.nextElementSibling?.firstChild);
      if (event.key === 'ArrowUp') this.#moveFocus(event, row?.previousElementSibling?.firstChild ?? $('prefix'));
      if (event.key === 'Home') this.#moveFocus(event, $('list').querySelector('button'));
      if (event.key === 'End') this.#moveFocus(event, $('list').lastElementChild?.firstChild);
    });
    $('more').addEventListener('click', () => this.#more());
    $('new-key').addEventListener('click', () => {
      this.#choose(null);
      this.#pane.create(this.#prefix);
    });
    document.addEventListener('keydown', (event) => {
      const isTyping = event.target.closest?.('input, textarea, dialog');
      if (event.key === '/' && !isTyping && !event.ctrlKey && !event.metaKey && !event.altKey) {
        event.preventDefault();
        $('prefix').focus();
      }
    });
    document.addEventListener('visibilitychange', () => document.hidden && this.#stopWatch());
  }

  /** Apply a new cluster overview: whether writes are enabled, whether there is a leader, and the current revision. */
  update(view) {
    const writes = view.console_writes;
    $('new-key').hidden = !writes;
    setText($('keys-mode'), writes ? '' : 'read-only: console.writes is off');
    this.#pane.allow(writes);
    this.#databases.update(view.health);
    const now = performance.now();
    if (this.#eventCount > MAX_CHANGES_PER_POLL) {
      this.#quietUntil = now + QUIET_MS;
      this.#stopWatch();
    }
    this.#eventCount = 0;
    const isDue = !this.#watch && !this.#pending && now - this.#listedAt >= REFRESH_MS;
    if (isDue && view.health.leader && !document.hidden) this.#refresh();
    const hasChanged = view.health.revision !== this.#revision;
    this.#revision = view.health.revision;
    if (hasChanged && this.#chosen && !this.#keys.has(this.#chosen.id)) this.#pane.refresh();
    if (now - this.#leasesAt >= LEASES_MS) this.#fetchLeases(now);
    this.#sizes.update(this.#databases.db, this.#keys.shown);
    if (this.#listedAt) this.#show();
  }

  /** Pause or resume. A paused browser keeps its contents and does not watch for changes. */
  pause(isPaused) {
    this.#isPaused = isPaused;
    if (isPaused) this.#stopWatch();
  }

  /** Discard all that was read from the previous database, even if the new one cannot be read. */
  #onDatabaseSelected() {
    this.#keys.shown = [];
    this.#hasMore = false;
    this.#chosen = null;
    this.#pane.useDatabase(this.#databases.db);
    $('list').replaceChildren();
    $('more').hidden = true;
    setText($('listing-note'), '');
    this.search();
  }

  // -- scanning ------------------------------------------------------------------------------------------------------

  /** Scan from the first key with the prefix in the search field. */
  async search() {
    clearTimeout(this.#timer);
    this.#stopWatch();
    this.#prefix = parseKey($('prefix').value);
    $('more').disabled = true; // the next page would follow the keys of the previous search
    const page = await this.#fetchKeys({ prefix: this.#prefix, limit: PAGE });
    if (!page) return;
    this.#keys.shown = page.keys;
    this.#hasMore = page.hasMore;
    this.#startWatch(page.revision);
  }

  async #more() {
    const start = keyAfter(this.#keys.shown.at(-1).bytes);
    const page = await this.#fetchKeys({ prefix: this.#prefix, start, limit: PAGE });
    if (!page) return;
    const focus = this.#keys.shown.length;
    this.#keys.shown = [...this.#keys.shown, ...page.keys];
    this.#hasMore = page.hasMore;
    this.#stopWatch();
    // The new page may be older than the last event. A change that is received twice is applied once.
    this.#startWatch(Math.min(this.#seenRevision, page.revision));
    $('list').children[focus]?.firstChild.focus();
  }

  /** Scan the visible range again, and restart the watch from that revision. */
  async #refresh() {
    const end = this.#end;
    const page = await this.#fetchKeys({ prefix: this.#prefix, end, limit: REFRESHED_KEYS });
    if (!page) return;
    this.#stopWatch();
    this.#keys.replace(page.keys, performance.now());
    this.#hasMore ||= page.hasMore;
    this.#startWatch(page.revision);
    this.#pane.refresh();
  }

  /** The exclusive end of the visible range, or null if there are no more keys. */
  get #end() {
    const last = this.#keys.shown.at(-1);
    return this.#hasMore && last ? keyAfter(last.bytes) : null;
  }

  /** Fetch a page of keys. Return null if the request fails or a newer one replaces it. */
  async #fetchKeys(query) {
    this.#pending?.abort();
    const controller = new AbortController();
    this.#pending = controller;
    try {
      const { body, isStale } = await list({ ...query, db: this.#databases.db, signal: controller.signal });
      const now = performance.now();
      this.#error = '';
      this.#isStale = isStale;
      const keys = body.items.map((item) => keyOf(item, now));
      return { keys, hasMore: body.cursor !== null, revision: body.revision };
    } catch (error) {
      if (!controller.signal.aborted) {
        this.#error = error.message;
        this.#show();
      }
      return null;
    } finally {
      if (this.#pending === controller) this.#pending = null;
      if (!this.#pending) $('more').disabled = false;
      this.#listedAt = performance.now();
    }
  }

  // -- watching ------------------------------------------------------------------------------------------------------

  /** Watch the visible range for changes after `revision`. */
  #startWatch(revision) {
    this.#seenRevision = revision;
    this.#isLost = false;
    if (!this.#isStale && !this.#isPaused && !document.hidden && performance.now() >= this.#quietUntil) {
      this.#watch = watch({ db: this.#databases.db, prefix: this.#prefix, end: this.#end }, revision, {
        onChange: (change, upTo) => this.#onChange(change, upTo),
        onClose: () => this.#stopWatch(),
        onConnection: (isConnected) => {
          this.#isLost = !isConnected;
          this.#showSoon();
        },
      });
    }
    this.#show();
  }

  #stopWatch() {
    this.#watch?.close();
    this.#watch = null;
  }

  #onChange(change, upTo) {
    const id = this.#keys.apply(change, performance.now());
    this.#isValueOld ||= id === this.#chosen?.id;
    this.#seenRevision = upTo;
    this.#eventCount += 1;
    this.#showSoon();
  }

  async #fetchLeases(now) {
    this.#leasesAt = now;
    const shown = new Set(this.#keys.shown.filter((key) => key.lease && !key.gone).map((key) => key.lease));
    const leases = [...shown].slice(0, LEASES);
    const found = await Promise.all(leases.map((id) => lease(id).catch(() => null)));
    const fetchedAt = performance.now();
    this.#leases = new Map(leases.map((id, at) => [id, found[at] && fetchedAt + 1000 * found[at].ttl]));
  }

  // -- rendering -----------------------------------------------------------------------------------------------------

  #showSoon() {
    this.#renderTimer ||= setTimeout(() => this.#show(), SHOW_MS);
  }

  #show() {
    clearTimeout(this.#renderTimer);
    this.#renderTimer = 0;
    if (this.#isValueOld) this.#pane.refresh();
    this.#isValueOld = false;
    const now = performance.now();
    this.#keys.prune(now);
    const count = this.#keys.count;
    const counted = `${this.#hasMore ? 'The first ' : ''}${formatInt(count)} key${count === 1 ? '' : 's'}`;
    const how = this.#isStale ? ', possibly stale: no leader' : this.#isLost ? ': connection lost' : '';
    setText($('listing-note'), this.#error || `${count ? counted : 'No keys'}${how}`);
    $('more').hidden = !this.#hasMore;
    const focused = [...$('list').children].indexOf(document.activeElement.parentElement);
    reconcile($('list'), this.#keys.shown, (key) => key.id, (key) => this.#row(key), (row, key) => {
      const [, expiry, size, revision] = row.firstChild.children;
      setText(size, key.gone ? '' : this.#sizes.label(this.#databases.db, key));
      row.className = key.gone ? 'gone' : key.markedUntil > now ? 'changed' : '';
      row.firstChild.toggleAttribute('aria-current', this.#chosen?.id === key.id);
      setText(expiry, key.gone ? '' : this.#expiryLabel(key, now));
      setText(revision, key.gone || `r${key.revision}`);
    });
    const isFocusLost = focused >= 0 && !$('list').contains(document.activeElement);
    if (isFocusLost) ($('list').children[focused]?.firstChild ?? $('prefix')).focus();
  }

  /** Return a label for the key's expiry, or an empty string if the key does not expire. */
  #expiryLabel(key, now) {
    if (key.expiresAt !== null) return `${formatRemaining(key.expiresAt - now)} left`;
    if (!key.lease) return '';
    const expiresAt = this.#leases.get(key.lease);
    return expiresAt ? `lease, ${formatRemaining(expiresAt - now)} left` : 'lease';
  }

  #row(key) {
    // The end of a long key stays visible, because such keys often differ only there.
    const chars = [...key.text];
    const parts = [chars.slice(0, -KEY_END_CHARS), chars.slice(-KEY_END_CHARS)];
    const name = chars.length > LONG_KEY_CHARS
      ? el('span', { class: 'key long' }, ...parts.map((part) => el('span', {}, part.join(''))))
      : el('span', { class: 'key' }, key.text);
    return el('li', {}, el('button', { type: 'button', title: abbreviate(key.text), click: () => this.#open(key) },
      name, el('small', { class: 'expiry' }), el('small', { class: 'size' }), el('small')));
  }

  /** Move the focus to `target` and select its key. */
  #moveFocus(event, target) {
    if (!target) return;
    event.preventDefault();
    target.focus();
    const id = target.closest('li')?.dataset.key;
    if (id) this.#choose(this.#keys.shown.find((key) => key.id === id));
  }

  async #choose(key) {
    this.#chosen = key;
    this.#show();
    if (key) await this.#pane.open(key.bytes);
  }

  /** Select a key and scroll its value into view; on narrow screens the value is below the list. */
  async #open(key) {
    await this.#choose(key);
    const [listed, value] = [$('list'), $('value')];
    if (value.offsetTop > listed.offsetTop + listed.offsetHeight) value.scrollIntoView({ block: 'nearest' });
  }

  /** Handle a write by the value pane. `bytes` is the key, or null after a delete. */
  async #onWritten(bytes) {
    this.#chosen = bytes && { id: toBase64(bytes), bytes };
    if (this.#watch) this.#show();
    else await this.#refresh();
  }
}

/** Return the smallest key after `key`. */
function keyAfter(key) {
  const next = new Uint8Array(key.length + 1);
  next.set(key);
  return next;
}
