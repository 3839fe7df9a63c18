// The result of a search for keys, as a tree whose folders are read when they open.
//
// The node counts only the first keys of a large folder. The rest are counted here, in the background.

import { ApiError, tree } from './api.js';
import { bytesOf, compare, startsWith, toBase64 } from './bytes.js';
import { required } from './dom.js';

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

/** Limits repeated work to one `share` of the time. */
class Pace {
  #readyAt = 0;

  /** @param {number} share */
  constructor(share) {
    this.share = share;
  }

  /** Return whether work is due, or at most `burstMs` of it were done in advance. */
  allows(burstMs = 0) {
    return performance.now() + burstMs * this.share >= this.#readyAt;
  }

  /** @param {() => Promise<void>} work */
  async run(work) {
    const began = performance.now();
    await work();
    this.#readyAt = Math.max(began, this.#readyAt) + this.share * (performance.now() - began);
  }
}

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
    const following = key[this.bytes.length];
    return startsWith(key, this.bytes) && (!this.numbered || (following >= 48 && following <= 57));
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
    const entries = items.map((item) => {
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
    this.entries = [...entries, ...gone.filter((key) => key.markedUntil > now)];
    this.entries.sort((a, b) => compare(a.first, b.first));
    this.items = items;
    this.next = next;
    this.error = '';
  }
}

export class KeyTree {
  isStale = false;
  /** The name of this shard, if other shards have keys too. */
  shard = '';
  #query;
  #isActive;
  #onChange;
  #closed = new AbortController();
  #refreshes = new Pace(REFRESH_SHARE);
  #counts = new Pace(COUNT_SHARE);
  #isCounting = false;

  /**
   * `query` has `db`, `prefix`, `match` and `type`. Nothing is counted unless `isActive()`.
   * @param {{db: string, prefix: Bytes, match: Bytes | null, type: string}} query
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
    if (this.isStale || this.hasFailed) this.#refreshes = new Pace(REFRESH_SHARE);     // that was waiting, not work
  }

  /** Count the large folders that are new or may have changed. */
  async count() {
    if (this.#isCounting) return;
    this.#isCounting = true;
    try {
      while (this.#isActive()) {
        const [folder] = this.#folders().filter((each) => each.isCountOld && !each.isRejected)
          .sort((a, b) => a.countedAt - b.countedAt);
        if (!folder || !this.#counts.allows(folder.countedAt ? 0 : FIRST_COUNTS_MS)) break;
        await this.#counts.run(() => this.#countKeys(folder));
      }
    } catch (error) {     // the next poll retries, and shows an unavailable node
      if (!(error instanceof ApiError) && !this.#closed.signal.aborted) throw error;
    } finally {
      this.#isCounting = false;
    }
  }

  /** @param {Folder} folder */
  async #countKeys(folder) {
    let count = 0;
    /** @type {Bytes | null} */
    let start = folder.first;
    for (let left = COUNT_REQUESTS; start && left; left -= 1) {
      const part = await this.#read(folder, { start, count: true }, this.#closed.signal);
      count += required(part.count);
      start = part.next;
      if (!start || count > folder.count) [folder.count, folder.hasMore] = [count, Boolean(start)];
      this.#onChange();
    }
    [folder.countedAt, folder.isCountOld] = [performance.now(), false];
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
    const { bytes: prefix, numbered } = folder;
    const { body, isStale } = await tree({ ...this.#query, prefix, numbered, ...options }, signal).catch((error) => {
      folder.isRejected = error instanceof ApiError && error.status === 400;
      throw error;
    });
    [this.isStale, this.shard] = [isStale, body.shard ?? ''];
    return { ...body, next: (body.next ?? body.next_base64) ? bytesOf(body, 'next') : null };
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
        items = [...items, ...required(part.entries)];
        start = part.next;
        if (items.length >= wanted) break;
        if (!isRefresh) folder.replace(items, start, false);
      }
      folder.replace(items, start, isRefresh);
    } catch (error) {
      if (error instanceof ApiError) folder.error = error.message;
      else if (!signal.aborted) throw error;
    } finally {
      if (folder.loading === loading) folder.loading = null;
      this.#onChange();
    }
  }
}
