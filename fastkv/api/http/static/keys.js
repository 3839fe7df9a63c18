// The key browser: keys with a prefix, in order, kept as they are in the store; the chosen one's value beside them.
//
// The node tells of each change in the part that is shown. A page that is hidden or paused does not listen: a browser
// has only a few connections to a node for all of its pages.

import { lease, list, watch } from './api.js';
import { parseKey, toBase64 } from './bytes.js';
import { $, left, make, reconcile, say, whole } from './dom.js';
import { KeyList, keyOf } from './listed.js';
import { ValuePane } from './value.js';

const PAGE = 100;
const TYPING_MS = 250;
const SHOW_MS = 100;
// Where the node does not tell, or tells more than a page can show, the keys are listed again after this time.
const REFRESH_MS = 1500;
const CHANGES_AT_ONCE = 1000;
const QUIET_MS = 10_000;
// A listing with a known end leaves no view open on the node; and this many keys one page has room for.
const REFRESHED_KEYS = 1000;
const LEASES = 10;
const LEASES_MS = 3000;

export class KeyBrowser {
  #keys = new KeyList();
  #hasMore = false;
  #prefix = new Uint8Array();
  #chosen = null;
  #revision = null;
  #listedAt = 0;
  #asking = null;
  #timer = 0;
  #watch = null;
  #isStale = false;
  #isLost = false;
  #isPaused = false;
  #heardUpTo = 0;
  #told = 0;
  #isValueOld = false;
  #quietUntil = 0;
  #problem = '';
  #showing = 0;
  #leases = new Map();
  #leasesAt = 0;
  #pane = new ValuePane((key) => this.#written(key));

  constructor() {
    $('prefix').addEventListener('input', () => {
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.search(), TYPING_MS);
    });
    $('prefix').addEventListener('keydown', (event) => {
      if (event.key === 'ArrowDown') this.#walk(event, $('list').querySelector('button'));
      if (event.key === 'Enter') this.search();
    });
    $('list').addEventListener('keydown', (event) => {
      const row = event.target.closest('li');
      if (event.key === 'ArrowDown') this.#walk(event, row?.nextElementSibling?.firstChild);
      if (event.key === 'ArrowUp') this.#walk(event, row?.previousElementSibling?.firstChild ?? $('prefix'));
      if (event.key === 'Home') this.#walk(event, $('list').querySelector('button'));
      if (event.key === 'End') this.#walk(event, $('list').lastElementChild?.firstChild);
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
    document.addEventListener('visibilitychange', () => document.hidden && this.#stopListening());
  }

  /** What the node said of itself: whether it lets the page write, whether it has a leader and anything has changed. */
  take(view) {
    const writes = view.console_writes;
    $('new-key').hidden = !writes;
    say($('keys-mode'), writes ? '' : 'read-only: console.writes is off');
    this.#pane.allow(writes);
    const now = performance.now();
    if (this.#told > CHANGES_AT_ONCE) {
      this.#quietUntil = now + QUIET_MS;
      this.#stopListening();
    }
    this.#told = 0;
    const isDue = !this.#watch && !this.#asking && now - this.#listedAt >= REFRESH_MS;
    if (isDue && view.health.leader && !document.hidden) this.#refresh();
    const hasChanged = view.health.revision !== this.#revision;
    this.#revision = view.health.revision;
    if (hasChanged && this.#chosen && !this.#keys.has(this.#chosen.id)) this.#pane.refresh();
    if (now - this.#leasesAt >= LEASES_MS) this.#askForLeases(now);
    if (this.#listedAt) this.#show();
  }

  /** Show what there is, and listen to no changes, until it goes on. */
  pause(isPaused) {
    this.#isPaused = isPaused;
    if (isPaused) this.#stopListening();
  }

  // -- listing -------------------------------------------------------------------------------------------------------

  /** List anew, from the first key with the prefix that is in the field. */
  async search() {
    clearTimeout(this.#timer);
    this.#stopListening();
    this.#prefix = parseKey($('prefix').value);
    const got = await this.#ask({ prefix: this.#prefix, limit: PAGE });
    if (!got) return;
    this.#keys.shown = got.keys;
    this.#hasMore = got.hasMore;
    this.#listen(got.revision);
  }

  async #more() {
    const start = behind(this.#keys.shown.at(-1).bytes);
    const got = await this.#ask({ prefix: this.#prefix, start, limit: PAGE });
    if (!got) return;
    const focus = this.#keys.shown.length;
    this.#keys.shown = [...this.#keys.shown, ...got.keys];
    this.#hasMore = got.hasMore;
    this.#stopListening();
    // The new page may be older than the last event. A change that is received twice is applied once.
    this.#listen(Math.min(this.#heardUpTo, got.revision));
    $('list').children[focus]?.firstChild.focus();
  }

  /** List again what is shown: from here on, the node tells what changes. */
  async #refresh() {
    const end = this.#end;
    const got = await this.#ask({ prefix: this.#prefix, end, limit: REFRESHED_KEYS });
    if (!got) return;
    this.#stopListening();
    this.#keys.renew(got.keys, performance.now());
    this.#hasMore ||= got.hasMore;
    this.#listen(got.revision);
    this.#pane.refresh();
  }

  /** Where the keys that are shown end; null where there are no more. */
  get #end() {
    const last = this.#keys.shown.at(-1);
    return this.#hasMore && last ? behind(last.bytes) : null;
  }

  /** Ask for keys; null where another question came in between, or nobody answers. */
  async #ask(question) {
    this.#asking?.abort();
    const asking = new AbortController();
    this.#asking = asking;
    try {
      const { answer, isStale } = await list({ ...question, signal: asking.signal });
      const now = performance.now();
      this.#problem = '';
      this.#isStale = isStale;
      const keys = answer.items.map((item) => keyOf(item, now));
      return { keys, hasMore: answer.cursor !== null, revision: answer.revision };
    } catch (error) {
      if (!asking.signal.aborted) {
        this.#problem = error.message;
        this.#show();
      }
      return null;
    } finally {
      if (this.#asking === asking) this.#asking = null;
      this.#listedAt = performance.now();
    }
  }

  // -- listening -----------------------------------------------------------------------------------------------------

  /** Hear of what changes behind a revision in the part that is shown. */
  #listen(revision) {
    this.#heardUpTo = revision;
    this.#isLost = false;
    if (!this.#isStale && !this.#isPaused && !document.hidden && performance.now() >= this.#quietUntil) {
      this.#watch = watch({ prefix: this.#prefix, end: this.#end }, revision, {
        told: (change, upTo) => this.#hear(change, upTo),
        ended: () => this.#stopListening(),
        connected: (isConnected) => {
          this.#isLost = !isConnected;
          this.#showSoon();
        },
      });
    }
    this.#show();
  }

  #stopListening() {
    this.#watch?.close();
    this.#watch = null;
  }

  #hear(change, upTo) {
    const id = this.#keys.change(change, performance.now());
    this.#isValueOld ||= id === this.#chosen?.id;
    this.#heardUpTo = upTo;
    this.#told += 1;
    this.#showSoon();
  }

  async #askForLeases(now) {
    this.#leasesAt = now;
    const shown = new Set(this.#keys.shown.filter((key) => key.lease && !key.gone).map((key) => key.lease));
    const leases = [...shown].slice(0, LEASES);
    const found = await Promise.all(leases.map((id) => lease(id).catch(() => null)));
    const asked = performance.now();
    this.#leases = new Map(leases.map((id, at) => [id, found[at] && asked + 1000 * found[at].ttl]));
  }

  // -- showing -------------------------------------------------------------------------------------------------------

  #showSoon() {
    this.#showing ||= setTimeout(() => this.#show(), SHOW_MS);
  }

  #show() {
    clearTimeout(this.#showing);
    this.#showing = 0;
    if (this.#isValueOld) this.#pane.refresh();
    this.#isValueOld = false;
    const now = performance.now();
    this.#keys.settle(now);
    const count = this.#keys.count;
    const counted = `${this.#hasMore ? 'The first ' : ''}${whole(count)} key${count === 1 ? '' : 's'}`;
    const how = this.#isStale ? ', as this node has them: no leader' : this.#isLost ? ': the connection is lost' : '';
    say($('listing-note'), this.#problem || `${count ? counted : 'No key'}${how}`);
    $('more').hidden = !this.#hasMore;
    const focused = [...$('list').children].indexOf(document.activeElement.parentElement);
    reconcile($('list'), this.#keys.shown, (key) => key.id, (key) => this.#row(key), (row, key) => {
      const [, ends, revision] = row.firstChild.children;
      row.className = key.gone ? 'gone' : key.markedUntil > now ? 'changed' : '';
      row.firstChild.toggleAttribute('aria-current', this.#chosen?.id === key.id);
      say(ends, key.gone ? '' : this.#ending(key, now));
      say(revision, key.gone || `r${key.revision}`);
    });
    const isFocusLost = focused >= 0 && !$('list').contains(document.activeElement);
    if (isFocusLost) ($('list').children[focused]?.firstChild ?? $('prefix')).focus();
  }

  /** When a key ends, in words; empty for one that stays. */
  #ending(key, now) {
    if (key.endsAt !== null) return `${left(key.endsAt - now)} left`;
    if (!key.lease) return '';
    const endsAt = this.#leases.get(key.lease);
    return endsAt ? `lease, ${left(endsAt - now)} left` : 'lease';
  }

  #row(key) {
    return make('li', {}, make('button', { type: 'button', title: key.text, click: () => this.#open(key) },
      make('span', { class: 'key' }, key.text), make('small', { class: 'ends' }), make('small')));
  }

  /** Move the focus, and show what it is on. */
  #walk(event, target) {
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

  /** Show a key's value where it is seen: on a narrow screen it stands below the list. */
  async #open(key) {
    await this.#choose(key);
    const [listed, value] = [$('list'), $('value')];
    if (value.offsetTop > listed.offsetTop + listed.offsetHeight) value.scrollIntoView({ block: 'nearest' });
  }

  /** The pane has written a key, or null for one that is gone. */
  async #written(bytes) {
    this.#chosen = bytes && { id: toBase64(bytes), bytes };
    if (this.#watch) this.#show();
    else await this.#refresh();
  }
}

/** The first key behind another one. */
function behind(key) {
  const next = new Uint8Array(key.length + 1);
  next.set(key);
  return next;
}
