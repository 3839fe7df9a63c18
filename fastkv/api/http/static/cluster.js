// The tables of members, sites and shards.

import { $, UNKNOWN, el, formatInt, formatMs, formatShort, query, reconcile, required, setText } from './dom.js';
import { LAG_WARN } from './problems.js';
import { hrefOf } from './route.js';

const SITE_LAG_WARN_S = 30;

/**
 * @param {Overview} view
 * @param {import('./history.js').History} history
 * @param {boolean} isOwn Whether the node that serves the page is one of them.
 */
export function showMembers(view, history, isOwn) {
  setText($('members-title'), view.shards.length ? `Members of shard ${view.cluster}` : 'Members');
  const leader = view.members.find((member) => member.id === view.health.leader);
  reconcile($('members'), view.members, (member) => member.id, memberRow, (row, member) => {
    const cells = row.children;
    const isHere = isOwn && member.id === view.health.node;
    const isLost = member.state === 'Unknown';
    row.className = isLost ? 'lost' : '';
    required(query(cells[0], '.here')).hidden = !isHere;
    setText(required(query(cells[0], 'small')), member.address + (member.site ? `, site ${member.site}` : ''));
    const chip = cells[1].children[0];
    chip.className = `chip ${member.state.toLowerCase()}`;
    const kind = member.role === 'leaving' ? ' (leaving)' : '';
    setText(chip, isLost ? 'Unreachable' : member.state + kind);
    setText(cells[2], isLost ? UNKNOWN : formatInt(member.term));
    const lag = member.lag;
    setText(cells[3], lag === null || lag === undefined ? UNKNOWN : formatInt(lag));
    cells[3].className = `number${(lag ?? 0) > LAG_WARN ? ' bad' : ''}`;
    setText(cells[4], roundTrip(member, leader));
    setText(cells[5], member.applied_index === null ? UNKNOWN : formatInt(member.applied_index));
    const rates = isLost ? null : history.ratesOf(view.cluster, member.id);
    setText(cells[6], rates ? formatShort(rates.reads) : UNKNOWN);
    setText(cells[7], rates ? formatShort(rates.writes) : UNKNOWN);
  });
  const lost = view.members.filter((member) => member.state === 'Unknown').length;
  const counted = `${view.members.length} member${view.members.length === 1 ? '' : 's'}`;
  const { client, redis, http, etcd } = view.connections;
  const clients = `${formatInt(client)} fastkv, ${formatInt(redis)} Redis, ${formatInt(http)} HTTP`
    + (etcd === undefined ? '' : `, ${formatInt(etcd)} etcd`);
  const node = isOwn ? 'this node' : view.health.node;
  setText($('members-note'), `${counted}${lost ? `, ${lost} unreachable` : ''}; clients of ${node}: ${clients}`);
}

/** @param {Member} member */
function memberRow(member) {
  // ARIA roles are explicit because narrow screens lay the rows out as cards, which drops the implicit table roles.
  /** @param {string} label */
  const number = (label) => el('td', { role: 'cell', class: 'number', 'data-label': label });
  return el('tr', { role: 'row' },
    el('th', { role: 'rowheader', scope: 'row' }, el('span', { class: 'id' }, member.id),
      el('span', { class: 'here', title: 'The node that serves this page' }, 'this node'), el('small')),
    el('td', { role: 'cell', 'data-label': 'Role' }, el('span', { class: 'chip' })),
    number('Term'), number('Lag'), number('Round trip'), number('Applied'), number('Reads/s'), number('Writes/s'));
}

/** @param {Overview} view */
export function showSites({ sites, health }) {
  $('sites-card').hidden = !sites.length;
  reconcile($('sites'), sites, ({ name }) => name, siteRow, ({ children: cells }, site) => {
    // Without a leader, this node may have missed a switch or a promotion.
    setText(cells[1], health.leader ? site.state : `${site.state}?`);
    cells[1].className = site.state === 'superseded' || !health.leader ? 'bad' : '';
    setText(cells[2], `${site.reachable.length} of ${site.members.length}`);
    setText(cells[3], site.lag_s === null ? UNKNOWN : `${site.lag_s.toFixed(2)} s`);
    cells[3].className = (site.lag_s ?? Infinity) > SITE_LAG_WARN_S ? 'bad' : '';
  });
}

/** @param {Site} site */
function siteRow({ name }) {
  return el('tr', { role: 'row' }, el('th', { role: 'rowheader', scope: 'row' }, el('span', { class: 'id' }, name)),
    ...['State', 'Reachable', 'Lag'].map((label) => el('td', { role: 'cell', 'data-label': label })));
}

/**
 * Show all shards, each with a link to its members. Those of `chosen` are shown now.
 * @param {Overview} view
 * @param {string} chosen
 */
export function showShards({ shards, cluster }, chosen) {
  $('shards-card').hidden = !shards.length;
  reconcile($('shards'), shards, ({ name }) => name, shardRow, ({ children: cells }, shard) => {
    required(cells[0].querySelector('a')).ariaCurrent = shard.name === chosen ? 'true' : null;
    required(query(cells[0], '.here')).hidden = shard.name !== cluster;
    setText(cells[1], shard.state);
    cells[1].className = ['unreachable', 'released', 'yielded'].includes(shard.state) ? 'bad' : '';
    setText(cells[2], shard.leader ?? UNKNOWN);
    setText(cells[3], shard.slots.replaceAll(',', ', ') || UNKNOWN);
  });
}

/** @param {ShardState} shard */
function shardRow({ name }) {
  return el('tr', { role: 'row' },
    el('th', { role: 'rowheader', scope: 'row' }, el('a', { class: 'id', href: hrefOf('cluster', { shard: name }) }, name),
      el('span', { class: 'here' }, 'this shard')),
    ...['State', 'Leader', 'Slots'].map((label) => el('td', { role: 'cell', 'data-label': label })));
}

/**
 * Format the round-trip time between a member and the leader.
 * @param {Member} member
 * @param {Member | undefined} leader
 */
function roundTrip(member, leader) {
  if (leader && member.id === leader.id) return 'leader';
  if (member.state === 'Unknown') return UNKNOWN;
  const ms = leader?.round_trips_ms[member.id] ?? (leader ? member.round_trips_ms[leader.id] : undefined);
  return ms === undefined ? UNKNOWN : formatMs(ms);
}
