// HTTP client for the node that serves the page. URLs are relative, so a proxy may mount the page at any path.

import { percent } from './bytes.js';

const ROOT = new URL('..', import.meta.url);
const OVERVIEW_TIMEOUT_MS = 3000;
const TIMEOUT_MS = 15000;

/**
 * A failed request. `code` is the node's error code and `status` the HTTP status; both are empty without a response.
 */
export class ApiError extends Error {
  constructor(message, status = 0, code = '', body = {}) {
    super(message);
    Object.assign(this, { status, code, body });
  }

  /** Whether the outcome is unknown, so the write may have been applied. */
  get isUnknown() {
    return this.status === 0 || this.code === 'OUTCOME_UNKNOWN' || this.status === 500;
  }
}

/** Parse a response. A lease ID that may be too large for a Number becomes a string. */
const parse = (text) => JSON.parse(text.replace(/"lease":(\d{16,})/g, '"lease":"$1"'));

async function request(path, options = {}, timeoutMs = TIMEOUT_MS) {
  const signals = [AbortSignal.timeout(timeoutMs), ...(options.signal ? [options.signal] : [])];
  let response;
  let body;
  try {
    const init = { cache: 'no-store', redirect: 'manual', ...options, signal: AbortSignal.any(signals) };
    response = await fetch(new URL(path, ROOT), init);
    if (response.status === 304) return { body: null };
    body = response.type === 'opaqueredirect' ? null : parse(await response.text());
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new ApiError('The node is not responding.');
  }
  if (!body) throw new ApiError('The request was redirected; the key may belong to another shard.', 307, 'MOVED');
  if (!response.ok) throw new ApiError(body.error ?? response.statusText, response.status, body.code, body);
  return { body, etag: response.headers.get('etag') };
}

/** Fetch GET /cluster/overview. */
export const overview = async () => (await request('cluster/overview', {}, OVERVIEW_TIMEOUT_MS)).body;

/** Fetch the name of the authenticated user, which needs no permission. It is empty without authentication. */
export const user = async () => (await request('./', {}, OVERVIEW_TIMEOUT_MS)).body.user ?? '';

/** Run a linearizable read, and retry it as a stale read if there is no leader. `isStale` reports which one ran. */
async function readWithFallback(read) {
  try {
    return { ...(await read('linearizable')), isStale: false };
  } catch (error) {
    if (!(error instanceof ApiError) || !['NO_LEADER', 'TIMEOUT'].includes(error.code)) throw error;
    return { ...(await read('stale')), isStale: true };
  }
}

/** Return a query string. Values may be bytes, and those that are empty, zero or false are omitted. */
const queryOf = (params) => Object.entries(params).filter(([, value]) => value && value.length !== 0)
  .map(([name, value]) => `${name}=${value instanceof Uint8Array ? percent(value) : encodeURIComponent(value)}`)
  .join('&');

const keyPath = (db, key, params) => `kv/${percent(key)}?${queryOf({ ...params, db })}`;

/** Fetch a part of GET /tree. */
export function tree(params, signal) {
  return readWithFallback((consistency) => request(`tree?${queryOf({ ...params, consistency })}`, { signal }));
}

/** Fetch a lease and its remaining TTL. */
export const lease = async (id) => (await request(`lease/${id}`)).body;

/**
 * Fetch a key's value, revision, version and ETag; the body is null if it still has `knownEtag`. Throws an ApiError
 * with KEY_NOT_FOUND for a missing key.
 */
export function get(db, key, signal, knownEtag) {
  const headers = knownEtag ? { 'If-None-Match': knownEtag } : {};
  return readWithFallback((consistency) => request(keyPath(db, key, { consistency }), { signal, headers }));
}

/** Fetch a page of a collection's elements. `page` has the query parameters. */
export function elements(db, key, page, signal) {
  const path = (consistency) => `elements/${percent(key)}?${queryOf({ ...page, db, consistency })}`;
  return readWithFallback((consistency) => request(path(consistency), { signal }));
}

/** Fetch the consumer groups of a stream. */
export const groups = async (db, key, signal) => (
  await request(`groups/${percent(key)}?${queryOf({ db })}`, { signal })).body;

/** Add, replace or remove an element. `edit` has the `type`, and `remove`, `add` or both. */
export function editElement(db, key, edit) {
  const headers = { 'Content-Type': 'application/json' };
  const body = JSON.stringify(edit);
  return request(`elements/${percent(key)}?${queryOf({ db })}`, { method: 'POST', headers, body });
}

/** Fetch one part of the sizes of the keys in a range, with the `limit` biggest. */
export async function usage({ signal, ...params }) {
  return (await request(`cluster/usage?${queryOf(params)}`, { signal })).body;
}

/** Fetch `hotkeys`, `slowlog` or `clients`. */
export const report = async (name, signal) => (await request(`cluster/${name}?limit=50`, { signal })).body;

/**
 * Store a value if the key still matches `etag`; null requires that the key does not exist. Retries with the same
 * `idempotencyKey` are applied once. `expiryQuery` holds the `ttl` or `lease` parameter.
 */
export function put(db, key, value, etag, idempotencyKey, expiryQuery) {
  // JSON escapes could make a valid value exceed the limit on a request's body, but an empty value must be JSON.
  const [type, body] = value.length ? ['application/octet-stream', value] : ['application/json', '{"value": ""}'];
  const headers = { 'Content-Type': type, ...condition(etag), 'Idempotency-Key': idempotencyKey };
  return request(keyPath(db, key, expiryQuery), { method: 'PUT', headers, body });
}

/** Delete a key if it still matches `etag`. */
export function remove(db, key, etag, idempotencyKey) {
  const headers = { ...condition(etag), 'Idempotency-Key': idempotencyKey };
  return request(keyPath(db, key), { method: 'DELETE', headers });
}

const condition = (etag) => (etag === null ? { 'If-None-Match': '*' } : { 'If-Match': etag });

/** Generate a random idempotency key. */
export function newIdempotencyKey() {
  return [...crypto.getRandomValues(new Uint8Array(16))].map((byte) => byte.toString(16).padStart(2, '0')).join('');
}
