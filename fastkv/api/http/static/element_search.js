// Finds the fields of a hash, or the members of a set or a sorted set.

import { call, elements } from './api.js';
import { bytesOf, compare, parsePattern, toBase64 } from './bytes.js';
import { lineOf } from './resp.js';

const WANTED = 50;
const EXAMINED = 1000;
// Limits the work that one click can cause.
const REQUESTS = 200;

/**
 * Return a page of the elements that match a pattern, or else contain a text. An equal one comes first.
 * @param {string} db
 * @param {Bytes} key
 * @param {CollectionType} type
 * @param {string} text
 * @param {string} cursor
 * @param {AbortSignal} [signal]
 * @returns {Promise<ElementPage>}
 */
export async function findElements(db, key, type, text, cursor, signal) {
  const { prefix: name, match: pattern } = parsePattern(text);
  const match = pattern ?? Uint8Array.of(42, ...[...name].flatMap((byte) => [92, byte]), 42);
  /** @param {CollectionElement} item */
  const isEqual = (item) => !pattern && compare(bytesOf(item, type === 'hash' ? 'field' : 'member'), name) === 0;
  /** @type {ElementPage} */
  let page = { type, length: 0, elements: [], cursor };
  /** @type {CollectionElement[]} */
  const found = [];
  let isStale = false;
  for (let left = REQUESTS; left && page.cursor !== null && found.length < WANTED; left -= 1) {
    ({ body: page, isStale } = await elements(db, key, { match, limit: EXAMINED, cursor: page.cursor }, signal));
    found.push(...page.elements);
  }
  // The equal element may be on a later page, where it is then left out.
  const isLookedUp = !pattern && !isStale && (cursor || page.cursor);
  const equal = !isLookedUp ? found.filter(isEqual) : cursor ? [] : await lookUp(db, key, type, name);
  return { ...page, elements: [...equal, ...found.filter((item) => !isEqual(item))] };
}

/**
 * Return the element with a name, or none.
 * @param {string} db
 * @param {Bytes} key
 * @param {CollectionType} type
 * @param {Bytes} name
 * @returns {Promise<CollectionElement[]>}
 */
async function lookUp(db, key, type, name) {
  const encoded = toBase64(name);
  if (type === 'set') return lineOf(await call(db, 'SISMEMBER', key, name), ':') === '1' ? [{ member_base64: encoded }] : [];
  const reply = await call(db, type === 'hash' ? 'HGET' : 'ZSCORE', key, name);
  if (!(reply instanceof Uint8Array)) return [];
  if (type === 'hash') return [{ field_base64: encoded, value_base64: toBase64(reply) }];
  const score = new TextDecoder().decode(reply);
  return [{ member_base64: encoded, score: score === 'inf' || score === '-inf' ? score : Number(score) }];
}
