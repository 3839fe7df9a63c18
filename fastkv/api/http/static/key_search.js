// Lists and counts the keys of all shards, as if they were on one.

import { tree } from './api.js';
import { bytesOf, compare, nextOf, startsWith } from './bytes.js';
import { required } from './dom.js';
import { onEachShard } from './shards.js';

const ZERO = 48;
const NINE = 57;

/**
 * Return whether a folder contains a key. If it is `numbered`, a digit must follow its prefix.
 * @param {Bytes} prefix
 * @param {boolean} numbered
 * @param {Bytes} key
 */
export function isInFolder(prefix, numbered, key) {
  const following = key[prefix.length];
  return startsWith(key, prefix) && (!numbered || (following >= ZERO && following <= NINE));
}

/**
 * Return the lowest key that an entry can have.
 * @param {TreeItem} item
 */
export function firstOf(item) {
  if (item.type) return bytesOf(item, 'key');
  return item.numbered ? Uint8Array.of(...bytesOf(item, 'prefix'), ZERO) : bytesOf(item, 'prefix');
}

/**
 * Return the key after a folder. The prefix of one that is not numbered ends with a separator.
 * @param {TreeFolder} folder
 */
function endOf(folder) {
  const end = firstOf(folder);
  end[end.length - 1] = folder.numbered ? NINE + 1 : end[end.length - 1] + 1;
  return end;
}

/**
 * Merge the shards' pages of one level, up to where the shortest ends. A folder absorbs the entries in its range.
 * @param {TreePart[]} pages
 */
export function mergePages(pages) {
  /** @type {Bytes | null} */
  let next = pages.flatMap((page) => nextOf(page) ?? []).sort(compare)[0] ?? null;
  const found = pages.flatMap((page) => required(page.entries)).map((item) => ({ item, first: firstOf(item) }));
  found.sort((a, b) => compare(a.first, b.first) || Number(Boolean(a.item.type)) - Number(Boolean(b.item.type)));
  /** @type {TreeItem[]} */
  const entries = [];
  for (const { item, first } of found) {
    if (next && compare(first, next) >= 0) break;
    const last = entries.at(-1);
    if (last && !last.type && compare(first, endOf(last)) < 0) {
      last.count += item.type ? 1 : item.count;
      last.more ||= !item.type && item.more;
    } else entries.push({ ...item });
  }
  const last = entries.at(-1);
  if (next && last && !last.type && compare(next, endOf(last)) < 0) {      // a page has ended within the folder
    last.more = true;
    next = endOf(last);
  }
  return { entries, next };
}

/**
 * Read a page of a folder's entries.
 * @param {Query} params
 * @param {AbortSignal} signal
 */
export async function listEntries(params, signal) {
  const { parts, missing } = await onEachShard((shard) => tree({ ...params, shard: shard.name }, signal, !shard.leader));
  const isStale = parts.some(({ result }) => result.isStale);
  return { ...mergePages(parts.map(({ result }) => result.body)), isStale, missing };
}

/**
 * Count keys with at most `requests` for each shard. `hasMore` reports that these were too few.
 * @param {Query} params
 * @param {AbortSignal} signal
 * @param {number} requests
 * @param {(count: number) => void} onProgress
 */
export async function countKeys(params, signal, requests, onProgress) {
  let count = 0;
  /** @type {Encoded<'key'>[]} */
  const sample = [];
  const { parts, missing } = await onEachShard(async ({ name: shard, leader }) => {
    /** @type {Bytes | null} */
    let start = new Uint8Array();
    for (let left = requests; start && left; left -= 1) {
      const { body } = await tree({ ...params, shard, start, count: true }, signal, !leader);
      count += required(body.count);
      sample.push(...(body.sample ?? []));
      start = nextOf(body);
      onProgress(count);
    }
    return Boolean(start);
  });
  return { count, sample, missing, hasMore: missing.length > 0 || parts.some(({ result }) => result) };
}
