// The shards of the deployment. The node that serves the page forwards requests to the others.

import { ApiError, overview } from './api.js';

/** Stands for a cluster without shards. */
const UNSHARDED = { name: '', state: 'serving', leader: '?', slots: '' };
// The overview waits this long for other shards. A later answer is used by the next poll.
const PATIENCE_MS = 500;

/** @type {ShardState[]} */
let known = [];
/** @type {Map<string, Overview>} */
const overviews = new Map();
/** @type {Set<string>} */
const polling = new Set();

/** @param {ShardState[]} shards */
export function setShards(shards) {
  known = shards;
}

/** Return the shards that have keys, or none if the cluster is not sharded. */
export const servingShards = () => known.filter(({ slots }) => slots);

/** @param {string[]} missing */
export const describeMissing = (missing) => missing.map((name) => `; shard ${name} is unavailable`).join('');

/**
 * Call `work` for all shards at once. `missing` names those that are unavailable; if all are, throw the error.
 * @template Result
 * @param {(shard: ShardState) => Promise<Result>} work
 * @returns {Promise<{parts: {shard: string, result: Result}[], missing: string[]}>}
 */
export async function onEachShard(work) {
  const shards = servingShards().length ? servingShards() : [UNSHARDED];
  const outcomes = await Promise.allSettled(shards.map((shard) => (isSilent(shard)
    ? Promise.reject(new ApiError(`Shard ${shard.name} is unreachable.`, 503)) : work(shard))));
  const parts = [];
  const missing = [];
  for (const [at, outcome] of outcomes.entries()) {
    if (outcome.status === 'fulfilled') parts.push({ shard: shards[at].name, result: outcome.value });
    else if (isOutage(outcome.reason) && missing.length + 1 < shards.length) missing.push(shards[at].name);
    else throw outcome.reason;
  }
  return { parts, missing };
}

/**
 * Return whether a request would only wait. A shard without a majority counts as unreachable, but serves stale reads.
 * @param {ShardState} shard
 */
const isSilent = ({ name, state }) => state === 'unreachable' && !overviews.has(name);

/** @param {unknown} error */
const isOutage = (error) => error instanceof ApiError && (!error.status || error.status >= 500);

/**
 * Return the latest overviews of the shards other than `own`, without those that have failed to send one.
 * @param {string} own
 */
export async function otherOverviews(own) {
  const others = known.map(({ name }) => name).filter((name) => name !== own);
  const polls = others.filter((name) => !polling.has(name)).map(pollShard);
  await Promise.race([Promise.all(polls), new Promise((resolve) => setTimeout(resolve, PATIENCE_MS))]);
  return others.flatMap((name) => overviews.get(name) ?? []);
}

/** @param {string} name */
async function pollShard(name) {
  polling.add(name);
  try {
    overviews.set(name, await overview(name));
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    overviews.delete(name);      // the overview names the shards that it lacks
  } finally {
    polling.delete(name);
  }
}
