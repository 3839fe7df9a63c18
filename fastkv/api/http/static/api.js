// HTTP client for the node that serves the page. URLs are relative, so a proxy may mount the page at any path.

import { percent } from './bytes.js';
import { encodeCommand, lineOf, parseReply } from './resp.js';

const ROOT = new URL('..', import.meta.url);
const OVERVIEW_TIMEOUT_MS = 3000;
const TIMEOUT_MS = 15000;
const RESP = 'application/x-resp';
const CREDENTIALS = 'fastkv.credentials';

export const hasCredentials = () => Boolean(sessionStorage.getItem(CREDENTIALS));

/**
 * Send this `Authorization` header, until the tab is closed.
 * @param {string} header
 */
export const setCredentials = (header) => sessionStorage.setItem(CREDENTIALS, header);

/**
 * A failed request. `code` is the node's error code and `status` the HTTP status; both are empty without a response.
 */
export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} [status]
   * @param {string} [code]
   * @param {ErrorBody} [body]
   */
  constructor(message, status = 0, code = '', body = {}) {
    super(message);
    this.status = status;
    this.code = code;
    this.body = body;
  }

  /** Whether the outcome is unknown, so the write may have been applied. */
  get isUnknown() {
    return this.status === 0 || this.code === 'OUTCOME_UNKNOWN' || this.status === 500;
  }
}

/**
 * Convert whatever a read has thrown, so that it can be shown.
 * @param {unknown} error
 */
export function asApiError(error) {
  if (error instanceof ApiError) return error;
  return new ApiError(error instanceof Error ? error.message : String(error));
}

/**
 * Parse a response. A lease ID that may be too large for a Number becomes a string.
 * @param {string} text
 */
const parse = (text) => JSON.parse(text.replace(/"lease":(\d{16,})/g, '"lease":"$1"'));

/**
 * @template Body
 * @param {string} path
 * @param {RequestInit} [options]
 * @param {number} [timeoutMs]
 * @returns {Promise<Reply<Body>>}
 */
async function request(path, options = {}, timeoutMs = TIMEOUT_MS) {
  const signals = [AbortSignal.timeout(timeoutMs), ...(options.signal ? [options.signal] : [])];
  const headers = new Headers(options.headers);
  headers.set('X-Fastkv-Console', '1');
  if (hasCredentials()) headers.set('Authorization', `${sessionStorage.getItem(CREDENTIALS)}`);
  let response;
  /** @type {(Body & ErrorBody) | null} */
  let body;
  try {
    const signal = AbortSignal.any(signals);
    response = await fetch(new URL(path, ROOT), { cache: 'no-store', redirect: 'manual', ...options, headers, signal });
    if (response.status === 304) return { body: /** @type {Body} */ (null) };      // only `get` asks for this
    if (response.headers.get('content-type') === RESP) {
      const reply = parseReply(new Uint8Array(await response.arrayBuffer()));
      const shard = decodeURIComponent(response.headers.get('x-fastkv-shard') ?? '');
      return { body: /** @type {Body} */ ({ reply, shard }) };
    }
    body = response.type === 'opaqueredirect' ? null : parse(await response.text());
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new ApiError('The node is not responding.');
  }
  if (!body) throw new ApiError('The request was redirected; the key may belong to another shard.', 307, 'MOVED');
  if (!response.ok) throw new ApiError(body.error ?? response.statusText, response.status, body.code, body);
  return { body, etag: response.headers.get('etag') };
}

/**
 * @template Body
 * @param {string} path
 * @param {RequestInit} [options]
 * @param {number} [timeoutMs]
 * @returns {Promise<Body>}
 */
async function fetchBody(path, options, timeoutMs) {
  /** @type {Reply<Body>} */
  const reply = await request(path, options, timeoutMs);
  return reply.body;
}

/**
 * Fetch GET /cluster/overview.
 * @returns {Promise<Overview>}
 */
export const overview = (shard = '') => (
  fetchBody(`cluster/overview${shard && `?${queryOf({ shard })}`}`, {}, OVERVIEW_TIMEOUT_MS));

/**
 * Fetch who the user is, and what the page may offer. That needs no permission.
 * @returns {Promise<Session>}
 */
export const session = () => fetchBody('console/session');

/**
 * Run a Redis command. One without keys runs on `shard`, by default on this node.
 * @param {string} db
 * @param {Word[]} words
 * @returns {Promise<{reply: RedisReply, shard: string}>}
 */
export function runCommand(db, words, shard = '') {
  const options = { method: 'POST', headers: { 'Content-Type': RESP }, body: encodeCommand(words) };
  return fetchBody(`console/command?${queryOf({ db, shard })}`, options);
}

/**
 * Run a Redis command, and return its reply. An error is thrown, with its first word as the code.
 * @param {string} db
 * @param {...Word} words
 */
export async function call(db, ...words) {
  const { reply } = await runCommand(db, words);
  const error = lineOf(reply, '-');
  if (error) throw new ApiError(error, 400, error.split(' ')[0].replace('UNCERTAIN', 'OUTCOME_UNKNOWN'));
  return reply;
}

/** Fetch the usage and the summary of each Redis command. */
export async function usages() {
  /** @type {{commands: Record<string, [string, string]>}} */
  const { commands } = await fetchBody('console/command');
  return commands;
}

/**
 * Run a linearizable read, and retry it as a stale read if there is no leader. `isStale` reports which one ran.
 * @template Body
 * @param {(consistency: string) => Promise<Reply<Body>>} read
 * @returns {Promise<Read<Body>>}
 */
async function readWithFallback(read, isLeaderless = false) {
  if (isLeaderless) return { ...(await read('stale')), isStale: true };
  try {
    return { ...(await read('linearizable')), isStale: false };
  } catch (error) {
    if (!(error instanceof ApiError) || !['NO_LEADER', 'TIMEOUT'].includes(error.code)) throw error;
    return { ...(await read('stale')), isStale: true };
  }
}

/**
 * Return a query string. Values may be bytes, and those that are empty, zero or false are omitted.
 * @param {Query} params
 */
function queryOf(params) {
  const pairs = [];
  for (const [name, value] of Object.entries(params)) {
    const text = value instanceof Uint8Array ? percent(value) : encodeURIComponent(value || '');
    if (text) pairs.push(`${name}=${text}`);
  }
  return pairs.join('&');
}

/**
 * @param {string} db
 * @param {Bytes} key
 * @param {Query} [params]
 */
const keyPath = (db, key, params) => `kv/${percent(key)}?${queryOf({ ...params, db })}`;

/**
 * Fetch a part of GET /tree.
 * @param {Query} params
 * @param {AbortSignal} signal
 * @returns {Promise<Read<TreePart>>}
 */
export function tree(params, signal, isLeaderless = false) {
  /** @param {string} consistency */
  const read = (consistency) => request(`tree?${queryOf({ ...params, consistency })}`, { signal });
  return readWithFallback(read, isLeaderless);
}

/**
 * Delete a part of the keys that a search finds.
 * @param {Query} params
 * @returns {Promise<Encoded<'next'> & {deleted: number}>}
 */
export const deleteMatching = (params) => fetchBody(`tree?${queryOf(params)}`, { method: 'DELETE' });

/**
 * Fetch a lease and its remaining TTL.
 * @param {LeaseId} id
 * @returns {Promise<{ttl: number}>}
 */
export const lease = (id) => fetchBody(`lease/${id}`);

/**
 * Fetch a key's value, revision, version and ETag; the body is null if it still has `knownEtag`. Throws an ApiError
 * with KEY_NOT_FOUND for a missing key.
 * @param {string} db
 * @param {Bytes} key
 * @param {AbortSignal} [signal]
 * @param {string | null} [knownEtag]
 * @returns {Promise<Read<Item | null>>}
 */
export function get(db, key, signal, knownEtag) {
  /** @type {Record<string, string>} */
  const headers = knownEtag ? { 'If-None-Match': knownEtag } : {};
  return readWithFallback((consistency) => request(keyPath(db, key, { consistency }), { signal, headers }));
}

/**
 * Fetch a page of a collection's elements. `page` has the query parameters.
 * @param {string} db
 * @param {Bytes} key
 * @param {Query} page
 * @param {AbortSignal} [signal]
 * @returns {Promise<Read<ElementPage>>}
 */
export function elements(db, key, page, signal) {
  /** @param {string} consistency */
  const path = (consistency) => `elements/${percent(key)}?${queryOf({ ...page, db, consistency })}`;
  return readWithFallback((consistency) => request(path(consistency), { signal }));
}

/**
 * Fetch the consumer groups of a stream.
 * @param {string} db
 * @param {Bytes} key
 * @param {AbortSignal} [signal]
 * @returns {Promise<{groups: ConsumerGroup[]}>}
 */
export const groups = (db, key, signal) => fetchBody(`groups/${percent(key)}?${queryOf({ db })}`, { signal });

/**
 * Add, replace or remove an element. `edit` has the `type`, and `remove`, `add` or both.
 * @param {string} db
 * @param {Bytes} key
 * @param {{type: string, remove?: CollectionElement, add?: Record<string, string>, create?: boolean}} edit
 */
export function editElement(db, key, edit) {
  const headers = { 'Content-Type': 'application/json' };
  const body = JSON.stringify(edit);
  return request(`elements/${percent(key)}?${queryOf({ db })}`, { method: 'POST', headers, body });
}

/**
 * Fetch one part of the sizes of the keys in a range, with the `limit` biggest.
 * @param {{db: string, shard: string, prefix: Bytes, start: Bytes, limit: number, signal: AbortSignal}} range
 * @returns {Promise<UsagePart>}
 */
export function usage({ signal, ...params }) {
  return fetchBody(`cluster/usage?${queryOf(params)}`, { signal });
}

/**
 * Fetch `hotkeys`, `slowlog` or `clients`.
 * @template {keyof Reports} Name
 * @param {Name} name
 * @param {string} shard
 * @param {AbortSignal} signal
 * @returns {Promise<Reports[Name]>}
 */
export const report = (name, shard, signal) => fetchBody(`cluster/${name}?${queryOf({ limit: 50, shard })}`, { signal });

/**
 * Store a value if the key still matches `etag`; null requires that the key does not exist. Retries with the same
 * `idempotencyKey` are applied once. `expiryQuery` holds the `ttl` or `lease` parameter.
 * @param {string} db
 * @param {Bytes} key
 * @param {Bytes} value
 * @param {string | null} etag
 * @param {string} idempotencyKey
 * @param {Query} expiryQuery
 */
export function put(db, key, value, etag, idempotencyKey, expiryQuery) {
  // JSON escapes could make a valid value exceed the limit on a request's body, but an empty value must be JSON.
  const [type, body] = value.length ? ['application/octet-stream', value] : ['application/json', '{"value": ""}'];
  const headers = { 'Content-Type': type, ...condition(etag), 'Idempotency-Key': idempotencyKey };
  return request(keyPath(db, key, expiryQuery), { method: 'PUT', headers, body });
}

/**
 * Delete a key if it still matches `etag`, or in any case for null.
 * @param {string} db
 * @param {Bytes} key
 * @param {string | null} etag
 * @param {string} idempotencyKey
 */
export function remove(db, key, etag, idempotencyKey) {
  const headers = { ...(etag === null ? {} : condition(etag)), 'Idempotency-Key': idempotencyKey };
  return request(keyPath(db, key), { method: 'DELETE', headers });
}

/**
 * @param {string | null} etag
 * @returns {Record<string, string>}
 */
const condition = (etag) => (etag === null ? { 'If-None-Match': '*' } : { 'If-Match': etag });

/** Generate a random idempotency key. */
export function newIdempotencyKey() {
  return [...crypto.getRandomValues(new Uint8Array(16))].map((byte) => byte.toString(16).padStart(2, '0')).join('');
}
