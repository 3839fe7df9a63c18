// The view of the keys: a search, its tree, and the selected key's value. The address holds all that the user chose.

import { compare, parseKey, parsePattern, showKey } from './bytes.js';
import { $, el, plural, reconcile, required, setText } from './dom.js';
import { Folder, KeyTree } from './key_tree.js';
import { currentRoute, hrefOf, navigate } from './route.js';
import { TreeView } from './tree_view.js';
import { ValuePane } from './value.js';

const TYPING_MS = 250;
// Offered until the node reports its limit, which needs the `status` permission.
const DEFAULT_DATABASES = 16;
const NO_KEY = { key: '', order: '', at: '' };
// On a narrow screen, the value replaces the tree.
const isNarrow = () => matchMedia('(max-width: 800px)').matches;

export class KeysView {
  /** @type {RouteParams} */
  #params = {};
  /** @type {KeyTree | null} */
  #currentTree = null;
  #rows = new TreeView((key, isPassing) => this.#select(key, isPassing));
  #pane = new ValuePane((key) => this.#onWritten(key));
  /** @type {Pick<Health, 'database_limit' | 'databases'> & {revision?: number}} */
  #health = { database_limit: DEFAULT_DATABASES, databases: {} };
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
  }

  /**
   * Show the parameters of the address.
   * @param {RouteParams} route
   */
  async show({ db = '0', q = '', type = '', key = '', order = '', at = '' }) {
    const [before, params] = [this.#params, { db, q, type, key, order, at }];
    /** @param {...(keyof typeof params)} names */
    const differs = (...names) => names.some((name) => before[name] !== params[name]);
    this.#params = params;
    this.#isTyping = false;
    $('back').href = hrefOf('keys', { db: Number(db), q, type });
    $('view-keys').classList.toggle('has-key', Boolean(key));
    if (differs('db', 'q', 'type')) this.#startSearch();
    if (differs('db', 'key', 'order', 'at')) this.#openValue();
    // The row of the previous key is still the selected one.
    if (differs('key') && isNarrow()) (key ? $('back') : this.#rows.selectedRow)?.focus();
    this.#draw();
    if (differs('db', 'q', 'type') || (key && !this.#rows.selectedRow)) {
      await this.#tree.open(this.#tree.root, this.#chosen);
      this.#rows.selectedRow?.scrollIntoView({ block: 'nearest' });
    }
  }

  /**
   * Refresh what may have changed. `view` is the cluster's overview, or null if it cannot be read.
   * @param {Overview | null} view
   */
  update(view) {
    const hasChanged = !view || view.health.revision !== this.#health.revision || this.#tree.isStale;
    if (view) {
      this.#health = view.health;
      $('new-key').hidden = !view.console_writes;
      setText($('keys-mode'), view.console_writes ? '' : 'read-only: console.writes is off');
      this.#pane.configure(view);
      this.#showDatabases();
    }
    this.#isOld ||= hasChanged || this.#tree.hasFailed;
    if (hasChanged || this.#pane.hasFailed || this.#pane.isOnOtherShard) this.#pane.refresh();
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
    this.#currentTree = new KeyTree({ db, type, ...parsePattern(q) }, this.#isActive, () => this.#draw());
  }

  #openValue() {
    const { db = '0', order, at } = this.#params;
    this.#pane.open(db, this.#chosen, { reverse: order === 'desc', start: at });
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
    await this.#tree.refresh();
  }

  #showDatabases() {
    const { databases: counts, database_limit: limit } = this.#health;
    const numbers = new Set([...[...Array(limit).keys()].map(String), this.#params.db ?? '0']);
    reconcile($('database'), numbers, String, (db) => el('option', { value: db }),
      (option, db) => setText(option, counts[db] > 0 ? `${db} (${plural(counts[db], 'key')})` : db));
  }

  #draw() {
    this.#rows.show(this.#tree, this.#chosen);
    setText($('listing-note'), this.#tree.root.error || this.#summary());
  }

  #summary() {
    const { root: { entries, next, loading }, shard, isStale } = this.#tree;
    const count = entries.reduce((sum, entry) => sum + entry.count, 0);
    const where = `${shard && ` on shard ${shard}`}${isStale ? ', possibly stale: no leader' : ''}`;
    const hasMore = next || entries.some((entry) => entry instanceof Folder && entry.hasMore);
    if (count) return `${hasMore ? 'At least ' : ''}${plural(count, 'key')}${where}`;
    if (loading && !loading.isRefresh) return 'Searching…';
    const hint = /^[^*?[]+$/.test(this.#params.q ?? '')
      ? '. To search within keys, put * before and after the text' : '';
    return `No keys${next ? ' so far' : ''}${where}${hint}`;
  }
}
