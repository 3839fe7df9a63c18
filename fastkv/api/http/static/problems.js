// The active problems, each with its remedy, and the state of the connection to the node.

import { $, el, formatBytes, formatDuration, formatInt, reconcile, setText } from './dom.js';

/** @import { ApiError } from './api.js' */

export const LAG_WARN = 1000;
// The thresholds of the alerts FastkvDiskFilling and FastkvQuotaFilling.
/** @param {Disk} disk */
export const isDiskFilling = (disk) => disk.free_bytes < 0.15 * disk.bytes;
/** @param {Quota & {policy?: string}} space */
export const isQuotaFilling = ({ live_bytes: live, quota_bytes: quota, policy = 'noeviction' }) => (
  policy === 'noeviction' && live > 0.9 * (quota || Infinity));

/**
 * Yield `[tone, text, remedy]` for each problem, the most serious first.
 * @param {Overview} view
 */
function* problemsOf({ health, members, problems, space }) {
  if (!health.leader) {
    yield ['bad', 'There is no leader: writes wait or fail, and values may be stale.',
      'Start the missing nodes, or fix the network between them. A majority must run.'];
  }
  for (const { text, remedy } of problems) yield ['bad', text, remedy];
  const explained = health.leader ? [] : ['leader', 'caught_up'];
  const failed = Object.keys(health.checks).filter((name) => !health.checks[name] && !explained.includes(name));
  if (failed.length && !problems.length) {
    yield ['bad', `${health.node} fails health checks: ${failed.join(', ')}.`,
      "Stop no other node. Run `fastkv inspect status`, and read this node's log."];
  }
  const gone = members.filter((member) => member.state === 'Unknown').map((member) => member.id);
  if (gone.length) {
    yield ['warn', `Unreachable: ${gone.join(', ')}.`,
      "Stop no other node. Read the end of the node's log, and restart it. If its disk is lost, replace it."];
  }
  if (members.filter((member) => member.state === 'Leader').length > 1) {
    yield ['warn', 'Two members report as leader.', 'If this lasts, fix the network of the one with the lower term.'];
  }
  if (health.snapshot) yield ['warn', `${health.node} is receiving a snapshot.`, 'Wait, and stop no other node.'];
  for (const { id, disk, lag, state } of members) {
    if (disk && isDiskFilling(disk)) {
      yield ['warn', `The disk of ${id} has only ${formatBytes(disk.free_bytes)} free.`,
        'Delete keys and run `fastkv defrag`, or enlarge the disk.'];
    }
    if (state !== 'Unknown' && lag !== null && lag > 10 * LAG_WARN) {
      yield ['warn', `${id} is ${formatInt(lag)} entries behind.`, "If the lag grows, check that node's disk and CPU."];
    }
  }
  for (const [db, one] of [/** @type {const} */ (['', space.cluster]), ...Object.entries(space.databases)]) {
    if (!one.full && isQuotaFilling(one)) {
      yield ['warn', `${db ? `Database ${db}` : 'The cluster'} uses more than 90% of its quota.`,
        'Delete keys, or raise the quota with `fastkv quota set`.'];
    }
  }
}

/**
 * Set a text in which backticks mark code.
 * @param {Element} element
 * @param {string} text
 */
function setProse(element, text) {
  if (element.textContent === text.replaceAll('`', '')) return;
  element.replaceChildren(...text.split('`').map((part, at) => (at % 2 ? el('code', {}, part) : part)));
}

/**
 * Return the problems of all shards, the serious ones first.
 * @param {Overview[]} views
 */
function problemsOfAll(views) {
  const found = views.flatMap((view) => [...problemsOf(view)].map(([tone, text, remedy]) => {
    const isNamed = !view.shards.length || /^shard /.test(text);
    return [tone, isNamed ? text : `Shard ${view.cluster}: ${text}`, remedy];
  }));
  // Each shard reports an unreachable one, with a cause of its own.
  const distinct = new Map(found.map((problem) => [problem[1].replace(/(is unreachable):.*/s, '$1'), problem]));
  return [...distinct.values()].sort(([a], [b]) => Number(b === 'bad') - Number(a === 'bad'));
}

/** @param {Overview[]} views */
export function showProblems(views) {
  const problems = problemsOfAll(views);
  reconcile($('problems'), problems.entries(), ([at]) => `${at}`, () => el('li', {}, el('p'), el('p')),
    (row, [, [tone, text, remedy]]) => {
      row.className = `banner ${tone}`;
      setProse(row.children[0], text);
      setProse(row.children[1], remedy);
    });
  $('problems-section').hidden = $('problem-count').hidden = !problems.length;
  $('problem-count').className = `badge ${problems[0]?.[0]}`;
  setText($('problem-count').children[0], `${problems.length}`);
}

/**
 * Explain why the overview could not be fetched.
 * @param {ApiError} failure
 * @param {string} node
 */
function describeFailure({ status, message }, node) {
  if (status) return `${node} responded with an error: ${message}. Retrying.`;
  return `${node} is not responding. Retrying; if it is down, open the console of another node.`;
}

/**
 * Show the ApiError of the latest poll, or nothing for null.
 * @param {Overview | null} view
 * @param {ApiError | null} failure
 */
export function showFailure(view, failure) {
  const shown = view ? ' Showing the last known state.' : '';
  setText($('failure'), failure ? describeFailure(failure, view?.health.node ?? 'The node') + shown : '');
}

/**
 * Update the connection indicator in the header.
 * @param {'waiting' | 'live' | 'paused' | 'lost'} state
 * @param {number | null} sinceResponseMs
 * @param {ApiError | null} failure
 */
export function showLive(state, sinceResponseMs, failure) {
  const texts = {
    waiting: 'Connecting',
    live: 'Live',
    paused: 'Paused',
    lost: sinceResponseMs === null ? 'No response' : `Disconnected for ${formatDuration(sinceResponseMs)}`,
  };
  if (failure?.status) texts.lost = { 401: 'Not logged in', 429: 'Limited' }[failure.status] ?? 'Error';
  $('live').dataset.state = state;
  setText($('live-text'), texts[state]);
}
