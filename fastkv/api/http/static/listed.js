// The keys that the list shows, in order, with what has become of each lately.

import { bytesOf, compare, showKey, toBase64 } from './bytes.js';

export const MARKED_MS = 4000;

/** A key as a listing or a change has it. `endsAt` is when its own time is over, by the clock of `now`. */
export function keyOf(item, now) {
  const bytes = bytesOf(item, 'key');
  return {
    bytes,
    id: toBase64(bytes),
    text: showKey(bytes),
    revision: item.revision,
    endsAt: item.ttl === undefined ? null : now + 1000 * item.ttl,
    lease: item.lease ?? null,
    gone: '',
    markedUntil: 0,
  };
}

export class KeyList {
  /** In order. One that is gone stays while it is marked. */
  shown = [];

  get count() {
    return this.shown.filter((key) => !key.gone).length;
  }

  has(id) {
    return this.shown.some((key) => key.id === id);
  }

  /** Take the keys of a listing in place of those that are here. Those with a newer revision are marked. */
  renew(keys, now) {
    const known = new Map(this.shown.map((key) => [key.id, key]));
    for (const key of keys) {
      const before = known.get(key.id);
      key.markedUntil = before?.revision === key.revision ? before.markedUntil : now + MARKED_MS;
    }
    this.shown = keys;
  }

  /**
   * Take a change, and return the key's id. One that is known already, because a listing was ahead of the watch, changes
   * nothing.
   */
  change(change, now) {
    const key = keyOf(change, now);
    key.markedUntil = now + MARKED_MS;
    const at = this.#placeOf(key.bytes);
    const known = this.shown[at]?.id === key.id ? this.shown[at] : null;
    if (known && known.revision >= key.revision) return key.id;
    if (change.kind === 'put') this.shown.splice(at, known ? 1 : 0, key);
    else if (known) Object.assign(known, { gone: GONE[change.kind], revision: key.revision, markedUntil: key.markedUntil });
    return key.id;
  }

  /** Let go of the keys that are gone and were marked for long enough. */
  settle(now) {
    this.shown = this.shown.filter((key) => !key.gone || key.markedUntil > now);
  }

  #placeOf(bytes) {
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
