// The sorted list of visible keys, with a highlight for each recent change.

import { bytesOf, compare, showKey, toBase64 } from './bytes.js';

export const MARKED_MS = 4000;

/** Convert a scan item or watch event to a list entry. `expiresAt` is on the same clock as `now`. */
export function keyOf(item, now) {
  const bytes = bytesOf(item, 'key');
  return {
    bytes,
    id: toBase64(bytes),
    text: showKey(bytes),
    revision: item.revision,
    expiresAt: item.ttl === undefined ? null : now + 1000 * item.ttl,
    lease: item.lease ?? null,
    gone: '',
    markedUntil: 0,
  };
}

export class KeyList {
  /** Sorted. A deleted key remains while it is highlighted. */
  shown = [];

  get count() {
    return this.shown.filter((key) => !key.gone).length;
  }

  has(id) {
    return this.shown.some((key) => key.id === id);
  }

  /** Replace the list with a scan result, and highlight the keys that changed. */
  replace(keys, now) {
    const known = new Map(this.shown.map((key) => [key.id, key]));
    for (const key of keys) {
      const before = known.get(key.id);
      key.markedUntil = before?.revision === key.revision ? before.markedUntil : now + MARKED_MS;
    }
    this.shown = keys;
  }

  /** Apply a watch event and return the key's ID. An event that a scan has already covered is ignored. */
  apply(change, now) {
    const key = keyOf(change, now);
    key.markedUntil = now + MARKED_MS;
    const at = this.#lowerBound(key.bytes);
    const known = this.shown[at]?.id === key.id ? this.shown[at] : null;
    if (known && known.revision >= key.revision) return key.id;
    if (change.kind === 'put') this.shown.splice(at, known ? 1 : 0, key);
    else if (known) {
      Object.assign(known, { gone: GONE[change.kind], revision: key.revision, markedUntil: key.markedUntil });
    }
    return key.id;
  }

  /** Remove deleted keys whose highlight has ended. */
  prune(now) {
    this.shown = this.shown.filter((key) => !key.gone || key.markedUntil > now);
  }

  #lowerBound(bytes) {
    let [low, high] = [0, this.shown.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (compare(this.shown[middle].bytes, bytes) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

const GONE = { delete: 'deleted', expire: 'expired' };
