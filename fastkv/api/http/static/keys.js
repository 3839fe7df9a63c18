// The view of the keys: a search, its tree, and the selected key's value. The address holds all that the user chose.

import { BulkDelete } from './bulk_delete.js';
import { abbreviate, bytesOf, compare, parseKey, parsePattern, showKey, showPrefix } from './bytes.js';
import { $, el, plural, reconcile, required, setText } from './dom.js';
import { Folder, KeyTree } from './key_tree.js';
import { currentRoute, hrefOf, navigate } from './route.js';
import { describeMissing, servingShards } from './shards.js';
import { TreeView } from './tree_view.js';
import { ValuePane } from './value.js';

const TYPING_MS = 250;
const NO_KEY = { key: '', order: '', at: '', find: '' };
// On a narrow screen, the value replaces the tree.
const isNarrow = () => matchMedia('(max-width: 800px)').matches;

/**
 * Return the `text` and the `href` for each prefix and key that a user may read, prefixes first.
 * @param {Readable[] | null} readable
 */
export function readableLinks(readable) {
  const links = (readable ?? []).map((each) => {
    const key = showKey(bytesOf(each, 'key'));
    const q = showPrefix(bytesOf(each, 'prefix'));
    const text = abbreviate(key || `${q}*`) + (each.db ? ` in db ${each.db}` : '');
    return { text, isKey: Boolean(key), href: hrefOf('keys', { db: each.db ?? 0, q, key }) };
  });
  return links.sort((a, b) => Number(a.isKey) - Number(b.isKey));
}

export class KeysView {
  /** @type {RouteParams} */
  #params = {};
  /** @type {KeyTree | null} */
  #currentTree = null;
  #rows = new TreeView((key, isPassing) => this.#select(key, isPassing));
  #pane = new ValuePane((key) => this.#onWritten(key));
  /** @type {Pick<Setup, 'database_limit' | 'console_writes'>} */
  #setup = { database_limit: 1, console_writes: false };
  /** @type {Health[]} */
  #healths = [];
  #isActive;
  #isOld = false;
  #isTyping = false;
  #timer = 0;

  /**
   * `isActive()` returns whether the view is visible and may send requests.
   * @param {() => boolean} isActive
   */
  constructor(isActive) {
    this.#isActive = isActive;
    $('pattern').addEventListener('input', () => {
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.#search(), TYPING_MS);
    });
    $('pattern').addEventListener('keydown', (event) => {
      if (event.key === 'Enter') this.#search();
      if (event.key !== 'ArrowDown') return;
      event.preventDefault();
      this.#rows.moveTo(0);
    });
    $('pattern').addEventListener('blur', () => {
      if (this.#timer) this.#search();
      this.#isTyping = false;
    });
    $('type').addEventListener('change', () => navigate({ type: $('type').value }));
    $('database').addEventListener('change', () => navigate({ db: Number($('database').value), ...NO_KEY }));
    $('new-key').addEventListener('click', () => {
      if (!this.#pane.mayClose()) return;
      navigate(NO_KEY);
      this.#pane.create(this.#tree.root.bytes);
    });
    $('delete-all').addEventListener('click', () => {
      new BulkDelete(this.#query, required(this.#params.q), () => this.#tree.showWrite());
    });
  }

  /** @param {Setup} setup */
  configure(setup) {
    this.#setup = setup;
    $('new-key').hidden = !setup.console_writes;
    $('delete-all').hidden = !setup.console_writes || !this.#params.q;
    setText($('keys-mode'), setup.console_writes ? '' : 'read-only: console.writes is off');
    this.#pane.configure(setup);
  }

  /**
   * Link to the keys that a user may read, unless these are all.
   * @param {Readable[] | null} readable
   */
  showReadable(readable) {
    $('readable').hidden = !readable;
    setText($('readable-title'), readable?.length ? 'You may read' : 'You may read no prefix');
    reconcile($('readable-links'), readableLinks(readable), ({ href }) => href, ({ href }) => el('a', { href }),
      (link, { text }) => setText(link, text));
  }

  /**
   * Show the parameters of the address.
   * @param {RouteParams} route
   */
  async show({ db = '0', q = '', type = '', key = '', order = '', at = '', find = '' }) {
    const [before, params] = [this.#params, { db, q, type, key, order, at, find }];
    /** @param {...(keyof typeof params)} names */
    const differs = (...names) => names.some((name) => before[name] !== params[name]);
    this.#params = params;
    this.#isTyping = false;
    $('back').href = hrefOf('keys', { db: Number(db), q, type });
    $('delete-all').hidden = !this.#setup.console_writes || !q;
    $('view-keys').classList.toggle('has-key', Boolean(key));
    if (differs('db', 'q', 'type')) this.#startSearch();
    if (differs('db', 'key', 'order', 'at', 'find')) this.#openValue();
    // The row of the previous key is still the selected one.
    if (differs('key') && isNarrow()) (key ? $('back') : this.#rows.selectedRow)?.focus();
    this.#draw();
    if (differs('db', 'q', 'type') || (key && !this.#rows.selectedRow)) {
      await this.#tree.open(this.#tree.root, this.#chosen);
      this.#rows.selectedRow?.scrollIntoView({ block: 'nearest' });
    }
  }

  /**
   * Refresh what may have changed. `views` are the overviews of the shards, or none if the user may not see them.
   * @param {Overview[]} views
   */
  update(views) {
    const healths = views.map(({ health }) => health);
    /** @param {Health[]} all */
    const revisions = (all) => all.map(({ revision, leader }) => [revision, Boolean(leader)]).join();
    const isPartial = views.length < Math.max(1, servingShards().length) || this.#tree.missing.length > 0;
    const hasChanged = isPartial || revisions(healths) !== revisions(this.#healths) || this.#tree.isStale;
    this.#healths = healths;
    this.#showDatabases();
    this.#isOld ||= hasChanged || this.#tree.hasFailed;
    if (hasChanged || this.#pane.hasFailed) this.#pane.refresh();
    if (this.#isOld && this.#tree.mayRefresh) {
      this.#isOld = false;
      this.#tree.refresh();
    }
    this.#tree.count();
    this.#rows.updateLeases();
    this.#draw();
  }

  /** The tree of the current search. The first `show` starts one. */
  get #tree() {
    return required(this.#currentTree);
  }

  /** @returns {Search} */
  get #query() {
    const { db = '0', q = '', type = '' } = this.#params;
    return { db, type, ...parsePattern(q) };
  }

  get #chosen() {
    return this.#params.key ? parseKey(this.#params.key) : null;
  }

  /** Put the search field into the address. All that is typed without leaving the field is one step of the history. */
  #search() {
    clearTimeout(this.#timer);
    this.#timer = 0;
    if (currentRoute().view !== 'keys') $('pattern').value = this.#params.q ?? '';
    if ($('pattern').value === this.#params.q) return;
    navigate({ q: $('pattern').value }, { replace: this.#isTyping });
    this.#isTyping = true;
  }

  #startSearch() {
    const { db = '0', q = '', type = '' } = this.#params;
    this.#showDatabases();
    [$('database').value, $('type').value, $('pattern').value] = [db, type, q];
    this.#currentTree?.close();
    this.#currentTree = new KeyTree(this.#query, this.#isActive, () => this.#draw());
  }

  #openValue() {
    const { db = '0', order, at, find } = this.#params;
    this.#pane.open(db, this.#chosen, { reverse: order === 'desc', start: at, find });
  }

  /**
   * @param {Bytes} key
   * @param {boolean} isPassing
   */
  #select(key, isPassing) {
    if ((isPassing && isNarrow()) || !this.#pane.mayClose()) return;
    if (this.#chosen && compare(key, this.#chosen) === 0) this.#openValue();
    else navigate({ ...NO_KEY, key: showKey(key) }, { replace: isPassing && Boolean(this.#chosen) });
  }

  /**
   * Handle a write by the value pane. `key` is null after a delete.
   * @param {Bytes | null} key
   */
  async #onWritten(key) {
    if (key && !$('view-keys').hidden) navigate({ key: showKey(key) });
    await this.#tree.showWrite();
  }

  #showDatabases() {
    const numbers = new Set([...[...Array(this.#setup.database_limit).keys()].map(String), this.#params.db ?? '0']);
    reconcile($('database'), numbers, String, (db) => el('option', { value: db }), (option, db) => {
      const count = this.#healths.reduce((sum, { databases }) => sum + (databases[db] ?? 0), 0);
      setText(option, count ? `${db} (${plural(count, 'key')})` : db);
    });
  }

  #draw() {
    this.#rows.show(this.#tree, this.#chosen);
    setText($('listing-note'), this.#tree.root.error || this.#summary());
  }

  #summary() {
    const { root: { entries, next, loading }, missing, isStale } = this.#tree;
    const count = entries.reduce((sum, entry) => sum + entry.count, 0);
    const where = `${isStale ? ', possibly stale: no leader' : ''}${describeMissing(missing)}`;
    const hasMore = next || missing.length || entries.some((entry) => entry instanceof Folder && entry.hasMore);
    if (count) return `${hasMore ? 'At least ' : ''}${plural(count, 'key')}${where}`;
    if (loading && !loading.isRefresh) return 'Searching…';
    const hint = /^[^*?[]+$/.test(this.#params.q ?? '')
      ? '. To search within keys, put * before and after the text' : '';
    return `No keys${next ? ' so far' : ''}${where}${hint}`;
  }
}
