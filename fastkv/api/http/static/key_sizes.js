// The type and the length of the listed keys, which neither scans nor watch events have.

import { ApiError, usage } from './api.js';
import { bytesOf, toBase64 } from './bytes.js';
import { formatBytes, formatInt } from './dom.js';

const MAX_KEYS = 500;
const INTERVAL_MS = 1000;

export class KeySizes {
  #labels = new Map();
  #notBefore = 0;
  #onChange;

  constructor(onChange) {
    this.#onChange = onChange;
  }

  /** Return a label such as `hash · 12`, or an empty string until it is known. */
  label(db, key) {
    return this.#labels.get(`${db} ${key.id}`)?.text ?? '';
  }

  /** Measure the keys that are new or have changed, at most once per interval. */
  async update(db, keys) {
    const idOf = (key) => `${db} ${key.id}`;
    const first = keys.findIndex((key) => !key.gone && this.#labels.get(idOf(key))?.revision !== key.revision);
    if (first < 0 || performance.now() < this.#notBefore) return;
    const some = keys.slice(first, first + MAX_KEYS);
    this.#notBefore = Infinity;
    try {
      const range = { start: some[0].bytes, end: Uint8Array.of(...some.at(-1).bytes, 0) };
      const { biggest } = await usage({ db, ...range, limit: 2 * MAX_KEYS });
      const found = new Map(biggest.map((row) => [toBase64(bytesOf(row, 'key')), row]));
      this.#labels = new Map(keys.map((key) => [idOf(key), this.#labels.get(idOf(key))]));
      for (const key of some) {
        const { type, length } = found.get(key.id) ?? {};
        const text = type && `${type} · ${(type === 'string' ? formatBytes : formatInt)(length)}`;
        if (text) this.#labels.set(idOf(key), { revision: key.revision, text });
      }
      this.#onChange();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;      // the banners report an unavailable node
    } finally {
      this.#notBefore = performance.now() + INTERVAL_MS;
    }
  }
}
