// The result of a search for keys, as a tree whose folders are read when they open.
//
// The node counts only the first keys of a large folder. The rest are counted here, in the background. The folders
// after a page of keys are found in the background too, because they are shown first.

import { ApiError } from './api.js';
import { bytesOf, compare, toBase64 } from './bytes.js';
import { countKeys, firstOf, isInFolder, listEntries } from './key_search.js';
import { Pace } from './pace.js';

const PAGE = 100;
const MAX_LIMIT = 1000;
// A request examines keys for half a second at most. These limit the work that one click can cause.
const SEARCH_REQUESTS = 20;
const COUNT_REQUESTS = 20;
const OPENED_LEVELS = 16;
const FIRST_COUNTS_MS = 30_000;
// An open page uses at most a tenth of the node's time for refreshing, and a fiftieth for recounting.
const REFRESH_SHARE = 10;
const COUNT_SHARE = 50;
const MARKED_MS = 4000;

export class Key {
  type = '';
  length = 0;
  revision = 0;
  /** @type {LeaseId | undefined} */
  lease;
  /** @type {number | null} */
  expiresAt = null;
  /** `deleted` or `expired` while a key that no longer exists is still shown. */
  gone = '';
  markedUntil = 0;

  /**
   * @param {TreeKey} item
   * @param {Folder} parent
   */
  constructor(item, parent) {
    this.bytes = this.first = bytesOf(item, 'key');
    this.id = `key ${toBase64(this.bytes)}`;
    this.parent = parent;
  }

  get count() {
    return this.gone ? 0 : 1;
  }

  /**
   * @param {TreeKey} item
   * @param {number} now
   * @param {boolean} isRefresh
   */
  update({ type, length, revision, ttl, lease }, now, isRefresh) {
    if (isRefresh && revision !== this.revision) this.markedUntil = now + MARKED_MS;
    this.type = type;
    this.length = length;
    this.revision = revision;
    this.lease = lease;
    this.gone = '';
    this.expiresAt = ttl === undefined ? null : now + 1000 * ttl;
  }

  /** @param {number} now */
  remove(now) {
    if (this.gone) return;
    this.gone = this.expiresAt !== null && this.expiresAt <= now ? 'expired' : 'deleted';
    this.markedUntil = now + MARKED_MS;
  }
}

export class Folder {
  /** @type {(Key | Folder)[]} */
  entries = [];
  /**
   * The entries as the node has listed them.
   * @type {TreeItem[]}
   */
  items = [];
  /**
   * The folders that were found after `items`.
   * @type {TreeItem[]}
   */
  laterFolders = [];
  /** Whether `laterFolders` should be searched again. */
  areFoldersOld = false;
  foldersFoundAt = 0;
  isOpen = false;
  pages = 1;
  /**
   * Where the entries continue, or null.
   * @type {Bytes | null}
   */
  next = null;
  /** @type {(AbortController & {isRefresh: boolean}) | null} */
  loading = null;
  error = '';
  lacksShards = false;
  /** Whether the node has refused the pattern, perhaps after a long search that is not worth repeating. */
  isRejected = false;
  count = 0;
  /** Whether `count` is only a lower bound. */
  hasMore = false;
  isCountOld = false;
  countedAt = 0;

  /**
   * @param {Bytes} bytes
   * @param {boolean} numbered
   * @param {Folder | null} parent
   */
  constructor(bytes, numbered, parent) {
    this.bytes = bytes;
    this.numbered = numbered;
    this.parent = parent;
    this.first = numbered ? Uint8Array.of(...bytes, 48) : bytes;
    this.id = `${numbered ? 'numbered' : 'folder'} ${toBase64(bytes)}`;
  }

  /**
   * The number of leading bytes that the names of its entries omit.
   * @returns {number}
   */
  get omitted() {
    if (!this.parent) return 0;
    return this.numbered ? this.parent.omitted : this.bytes.length;
  }

  /** @param {Bytes} key */
  contains(key) {
    return isInFolder(this.bytes, this.numbered, key);
  }

  /** @param {TreeFolder} item */
  update({ count, more }) {
    this.isCountOld = more;
    if (!more) this.countedAt = 0;
    if (!more || count >= this.count) [this.count, this.hasMore] = [count, more];
  }

  /**
   * Replace the entries, but keep the state of those that remain.
   * @param {TreeItem[]} items
   * @param {Bytes | null} next
   * @param {boolean} isRefresh
   */
  replace(items, next, isRefresh) {
    const now = performance.now();
    const known = new Map(this.entries.map((entry) => [entry.id, entry]));
    const later = next ? this.laterFolders.filter((item) => compare(firstOf(item), next) >= 0) : [];
    const entries = [...items, ...later].map((item) => {
      const found = item.type ? new Key(item, this) : new Folder(bytesOf(item, 'prefix'), item.numbered, this);
      const entry = known.get(found.id) ?? found;
      known.delete(entry.id);
      if (entry instanceof Key && item.type) entry.update(item, now, isRefresh);
      if (entry instanceof Folder && !item.type) entry.update(item);
      return entry;
    });
    const folders = entries.filter((entry) => entry instanceof Folder);
    /** @param {Key} key */
    const isElsewhere = ({ bytes }) => (next && compare(bytes, next) >= 0) || folders.some((f) => f.contains(bytes));
    const unlisted = [...known.values()].filter((entry) => entry instanceof Key);
    const gone = unlisted.filter((key) => isRefresh && !isElsewhere(key));
    for (const key of gone) key.remove(now);
    const keys = [...entries.filter((entry) => entry instanceof Key), ...gone.filter((key) => key.markedUntil > now)];
    this.entries = [...folders, ...keys.sort((a, b) => compare(a.first, b.first))];
    this.items = items;
    this.next = next;
    this.error = '';
  }

  /** Show `laterFolders`. The other entries keep their state, including their counts. */
  addLaterFolders() {
    const { next } = this;
    if (!next) return;
    /** @param {{first: Bytes}} entry */
    const isLater = ({ first }) => compare(first, next) >= 0;
    const known = this.entries.filter((entry) => entry instanceof Folder);
    const later = this.laterFolders.flatMap((item) => {
      if (item.type) return [];
      const found = new Folder(bytesOf(item, 'prefix'), item.numbered, this);
      const folder = known.find(({ id }) => id === found.id) ?? found;
      folder.update(item);
      return isLater(folder) ? [folder] : [];
    });
    const keys = this.entries.filter((entry) => entry instanceof Key);
    this.entries = [...known.filter((folder) => !isLater(folder)), ...later, ...keys];
  }
}

/**
 * Await a read of a folder, and remember whether the node has refused its pattern.
 * @template Result
 * @param {Folder} folder
 * @param {Promise<Result>} read
 */
function noteRejection(folder, read) {
  return read.catch((error) => {
    folder.isRejected = error instanceof ApiError && error.status === 400;
    throw error;
  });
}

export class KeyTree {
  isStale = false;
  /**
   * The shards whose keys are not shown, because they are unavailable.
   * @type {string[]}
   */
  missing = [];
  #query;
  #isActive;
  #onChange;
  #closed = new AbortController();
  #refreshes = new Pace(REFRESH_SHARE);
  #counts = new Pace(COUNT_SHARE);
  #isCounting = false;

  /**
   * `query` has `db`, `prefix`, `match` and `type`. Nothing is counted unless `isActive()`.
   * @param {Search} query
   * @param {() => boolean} isActive
   * @param {() => void} onChange
   */
  constructor({ prefix, ...query }, isActive, onChange) {
    this.#query = query;
    this.#isActive = isActive;
    this.#onChange = onChange;
    this.root = new Folder(prefix, false, null);
  }

  /** Cancel all requests. */
  close() {
    this.#closed.abort();
  }

  /**
   * Open a folder, and below it a folder that is the only entry or contains the key `wanted`.
   * @param {Folder} folder
   * @param {Bytes | null} [wanted]
   * @param {number} [levels]
   * @returns {Promise<void>}
   */
  async open(folder, wanted = null, levels = OPENED_LEVELS) {
    if (!folder.isOpen) {
      folder.isOpen = true;
      await this.#load(folder);
    }
    const { entries, next } = folder;
    const isOnly = entries.length === 1 && !next;
    const inner = isOnly ? entries[0] : wanted && entries.find((e) => e instanceof Folder && e.contains(wanted));
    if (inner instanceof Folder && folder.isOpen && levels) await this.open(inner, wanted, levels - 1);
    else this.count();
  }

  /** @param {Folder} folder */
  collapse(folder) {
    folder.loading?.abort();
    folder.isOpen = false;
    folder.entries = [];
    folder.laterFolders = [];
    folder.areFoldersOld = false;
    folder.foldersFoundAt = 0;
    folder.pages = 1;
    folder.next = null;
    this.#onChange();
  }

  /**
   * Read another page of a folder.
   * @param {Folder} folder
   */
  async more(folder) {
    folder.pages += 1;
    await this.#load(folder, { items: folder.items, start: folder.next });
    this.count();
  }

  get mayRefresh() {
    return this.#refreshes.allows() && !this.#folders().some((folder) => folder.loading);
  }

  get hasFailed() {
    return this.#folders().some((folder) => folder.isOpen && folder.error && !folder.isRejected);
  }

  /** Read the open folders again, and mark the keys that have changed. */
  async refresh() {
    await this.#refreshes.run(async () => {
      for (const folder of this.#folders()) {
        if (folder.isOpen && !(folder.error && folder.isRejected)) await this.#load(folder, { isRefresh: true });
      }
    });
    if (this.isStale || this.missing.length || this.hasFailed) this.#refreshes = new Pace(REFRESH_SHARE);     // it was waiting
  }

  /** Refresh after the user's own write, which should show without a pause. */
  async showWrite() {
    await this.refresh();
    this.#counts = new Pace(COUNT_SHARE);
  }

  /** Find the later folders, and count the large ones, if they are new or may have changed. */
  async count() {
    if (this.#isCounting) return;
    this.#isCounting = true;
    try {
      while (this.#isActive()) {
        const [job] = this.#folders().flatMap((folder) => this.#jobsFor(folder)).sort((a, b) => a.doneAt - b.doneAt);
        if (!job || !this.#counts.allows(job.doneAt ? 0 : FIRST_COUNTS_MS)) break;
        await this.#counts.run(job.run);
      }
    } catch (error) {     // the next poll retries, and shows an unavailable node
      if (!(error instanceof ApiError) && !this.#closed.signal.aborted) throw error;
    } finally {
      this.#isCounting = false;
    }
  }

  /** @param {Folder} folder */
  #jobsFor(folder) {
    const finding = { doneAt: folder.foldersFoundAt, run: () => this.#findFolders(folder) };
    const counting = { doneAt: folder.countedAt, run: () => this.#countKeys(folder) };
    if (folder.isRejected) return [];
    return [...(folder.areFoldersOld ? [finding] : []), ...(folder.isCountOld ? [counting] : [])];
  }

  /** @param {Folder} folder */
  async #findFolders(folder) {
    const wanted = PAGE * folder.pages - folder.items.filter((item) => !item.type).length;
    /** @type {TreeItem[]} */
    const found = [];
    let start = folder.next;
    /** @param {TreeItem[]} folders */
    const show = (folders) => {
      folder.laterFolders = folders;
      folder.addLaterFolders();
      this.#onChange();
    };
    for (let left = SEARCH_REQUESTS; start && left && found.length < wanted && folder.isOpen; left -= 1) {
      const limit = Math.min(wanted - found.length, MAX_LIMIT);
      const part = await this.#read(folder, { start, limit, folders: true }, this.#closed.signal);
      found.push(...part.entries);
      start = part.next;
      if (folder.isOpen && !folder.foldersFoundAt) show(found);
    }
    if (!folder.isOpen) return;
    show(found);
    folder.foldersFoundAt = performance.now();
    folder.areFoldersOld = false;
  }

  /** @param {Folder} folder */
  async #countKeys(folder) {
    /** @param {number} count */
    const onProgress = (count) => {
      folder.count = Math.max(folder.count, count);
      this.#onChange();
    };
    const counting = countKeys(this.#paramsOf(folder), this.#closed.signal, COUNT_REQUESTS, onProgress);
    const { count, hasMore } = await noteRejection(folder, counting);
    if (!hasMore || count >= folder.count) [folder.count, folder.hasMore] = [count, hasMore];
    [folder.countedAt, folder.isCountOld] = [performance.now(), false];
    this.#onChange();
  }

  /** @param {Folder} folder */
  #paramsOf({ bytes: prefix, numbered }) {
    return { ...this.#query, prefix, numbered };
  }

  /**
   * @param {Folder} [folder]
   * @returns {Folder[]}
   */
  #folders(folder = this.root) {
    return [folder, ...folder.entries.filter((entry) => entry instanceof Folder).flatMap((e) => this.#folders(e))];
  }

  /**
   * @param {Folder} folder
   * @param {Query} options
   * @param {AbortSignal} signal
   */
  async #read(folder, options, signal) {
    const part = await noteRejection(folder, listEntries({ ...this.#paramsOf(folder), ...options }, signal));
    this.isStale = part.isStale;
    this.missing = part.missing;
    return part;
  }

  /**
   * @param {Folder} folder
   * @param {{items?: TreeItem[], start?: Bytes | null, isRefresh?: boolean}} [options]
   */
  async #load(folder, { items = [], start = folder.first, isRefresh = false } = {}) {
    folder.loading?.abort();
    const loading = Object.assign(new AbortController(), { isRefresh });
    const signal = AbortSignal.any([loading.signal, this.#closed.signal]);
    const wanted = Math.max(PAGE * folder.pages, items.length + PAGE);
    folder.loading = loading;
    try {
      for (let left = SEARCH_REQUESTS * (isRefresh ? folder.pages : 1); left && start; left -= 1) {
        this.#onChange();
        const part = await this.#read(folder, { start, limit: Math.min(wanted - items.length, MAX_LIMIT) }, signal);
        items = [...items, ...part.entries];
        start = part.next;
        if (items.length >= wanted) break;
        if (!isRefresh) folder.replace(items, start, false);
      }
      // The keys of an unavailable shard are not deleted, and those of a returning one have not changed.
      folder.replace(items, start, isRefresh && !this.missing.length && !folder.lacksShards);
      folder.lacksShards = this.missing.length > 0;
      folder.areFoldersOld = start !== null && items.length >= wanted;
    } catch (error) {
      if (error instanceof ApiError) folder.error = error.message;
      else if (!signal.aborted) throw error;
    } finally {
      if (folder.loading === loading) folder.loading = null;
      this.#onChange();
    }
  }
}
