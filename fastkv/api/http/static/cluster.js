// The tables of members, shards and data, the summary tiles and the warning banners.

import { $, el, formatBytes, formatDuration, formatInt, formatMs, formatShort, reconcile, setText } from './dom.js';

const UNKNOWN = '–';
const LAG_WARN = 1000;

export function showTiles(view, history) {
  const now = history.latest ?? {};
  const { health } = view;
  const rate = (value) => (value === null || value === undefined ? UNKNOWN : formatShort(value));
  const p99 = now.write99;
  const failing = now.failed ? [`${formatShort(now.failed)} failed per second`, 'bad'] : ['last 5 s', ''];
  const store = health.engine === 'postgres' ? 'Store, in PostgreSQL' : 'Store';
  const tiles = [
    ['Leader', health.leader ?? 'none', `term ${formatInt(health.term)}`, health.leader ? '' : 'bad'],
    ['Reads', rate(now.reads), 'per second', ''],
    ['Writes', rate(now.writes), 'per second', ''],
    ['Write p99', p99 === null || p99 === undefined ? UNKNOWN : formatMs(p99), ...failing],
    ['Keys', formatInt(health.keys), `revision ${formatInt(health.revision)}`, ''],
    [store, formatBytes(view.store_bytes), `${formatBytes(view.disk_free_bytes)} free on disk`, ''],
  ];
  reconcile($('tiles'), tiles, ([name]) => name, ([name]) => el('div', {}, el('dt', {}, name), el('dd'),
    el('dd', { class: 'sub' })), (tile, [, value, sub, tone]) => {
    tile.className = tone;
    setText(tile.children[1], value);
    setText(tile.children[2], sub);
  });
}

export function showMembers(view, history) {
  const leader = view.members.find((member) => member.id === view.health.leader);
  reconcile($('members'), view.members, (member) => member.id, memberRow, (row, member) => {
    const cells = row.children;
    const isHere = member.id === view.health.node;
    const isLost = member.state === 'Unknown';
    row.className = isLost ? 'lost' : '';
    cells[0].querySelector('.here').hidden = !isHere;
    setText(cells[0].querySelector('small'), member.address);
    const chip = cells[1].firstChild;
    chip.className = `chip ${member.state.toLowerCase()}`;
    const kind = member.role === 'leaving' ? ' (leaving)' : '';
    setText(chip, isLost ? 'Unreachable' : member.state + kind);
    setText(cells[2], isLost ? UNKNOWN : formatInt(member.term));
    const lag = member.lag;
    setText(cells[3], lag === null || lag === undefined ? UNKNOWN : formatInt(lag));
    cells[3].className = `number${lag > LAG_WARN ? ' bad' : ''}`;
    setText(cells[4], roundTrip(member, leader));
    setText(cells[5], member.applied_index === null ? UNKNOWN : formatInt(member.applied_index));
    const rates = isLost ? null : history.ratesOf(member.id);
    setText(cells[6], rates ? formatShort(rates.reads) : UNKNOWN);
    setText(cells[7], rates ? formatShort(rates.writes) : UNKNOWN);
  });
  const lost = view.members.filter((member) => member.state === 'Unknown').length;
  const counted = `${view.members.length} member${view.members.length === 1 ? '' : 's'}`;
  const { client, redis, http, etcd } = view.connections;
  const clients = `${formatInt(client)} fastkv, ${formatInt(redis)} Redis, ${formatInt(http)} HTTP`
    + (etcd === undefined ? '' : `, ${formatInt(etcd)} etcd`);
  setText($('members-note'), `${counted}${lost ? `, ${lost} unreachable` : ''}; clients of this node: ${clients}`);
}

function memberRow(member) {
  // ARIA roles are explicit because narrow screens lay the rows out as cards, which drops the implicit table roles.
  const number = (label) => el('td', { role: 'cell', class: 'number', 'data-label': label });
  return el('tr', { role: 'row' },
    el('th', { role: 'rowheader', scope: 'row' }, el('span', { class: 'id' }, member.id),
      el('span', { class: 'here', title: 'The node that serves this page' }, 'this node'), el('small')),
    el('td', { role: 'cell', 'data-label': 'Role' }, el('span', { class: 'chip' })),
    number('Term'), number('Lag'), number('Round trip'), number('Applied'), number('Reads/s'), number('Writes/s'));
}

/** Show all shards, each with a link to its own console. */
export function showShards({ shards, cluster }) {
  $('shards-card').hidden = !shards.length;
  reconcile($('shards'), shards, ({ name }) => name, shardRow, ({ children: cells }, shard) => {
    const [link, here] = cells[0].children;
    link.href = `//${shard.nodes[0]?.http ?? location.host}/console`;
    here.hidden = shard.name !== cluster;
    setText(cells[1], shard.state);
    cells[1].className = ['unreachable', 'released'].includes(shard.state) ? 'bad' : '';
    setText(cells[2], shard.leader ?? UNKNOWN);
    setText(cells[3], shard.slots.replaceAll(',', ', ') || UNKNOWN);
  });
}

function shardRow({ name }) {
  return el('tr', { role: 'row' },
    el('th', { role: 'rowheader', scope: 'row' }, el('a', { class: 'id' }, name),
      el('span', { class: 'here' }, 'this shard')),
    ...['State', 'Leader', 'Slots'].map((label) => el('td', { role: 'cell', 'data-label': label })));
}

/** Show the live bytes and the quota of each database in use. */
export function showSpace({ space, health }) {
  const quota = (one) => {
    if (!one.quota_bytes) return 'none';
    return `${formatBytes(one.quota_bytes)} (${Math.floor(100 * one.live_bytes / one.quota_bytes)}%)`;
  };
  const databases = Object.entries({ 0: { live_bytes: 0, evicted_keys: 0, policy: 'noeviction' }, ...space.databases });
  reconcile($('space'), databases, ([db]) => db, spaceRow, ({ children: cells }, [db, one]) => {
    setText(cells[1], one.policy);
    setText(cells[2], formatInt(health.databases[db] ?? 0));
    setText(cells[3], formatBytes(one.live_bytes));
    setText(cells[4], quota(one));
    cells[4].className = `number${one.full ? ' bad' : ''}`;
    setText(cells[5], formatInt(one.evicted_keys));
  });
  setText($('space-note'), `${formatBytes(space.cluster.live_bytes)} in all; cluster quota: ${quota(space.cluster)}`);
}

function spaceRow([db]) {
  const number = (label) => el('td', { role: 'cell', class: 'number', 'data-label': label });
  return el('tr', { role: 'row' },
    el('th', { role: 'rowheader', scope: 'row' }, el('span', { class: 'id' }, `db ${db}`)),
    el('td', { role: 'cell', 'data-label': 'Eviction' }),
    number('Keys'), number('Live'), number('Quota'), number('Evicted'));
}

/** Format the round-trip time between a member and the leader. */
function roundTrip(member, leader) {
  if (leader && member.id === leader.id) return 'leader';
  if (member.state === 'Unknown') return UNKNOWN;
  const ms = leader?.round_trips_ms[member.id] ?? (leader ? member.round_trips_ms[leader.id] : undefined);
  return ms === undefined ? UNKNOWN : formatMs(ms);
}

/** Explain why the overview could not be fetched. */
function describeFailure({ status, message }, node) {
  if (status === 401) return `Not signed in: ${message}. Reload the page to sign in.`;
  if (status === 403) return `Cannot show the cluster: ${message}. You can still browse the keys that you may read.`;
  return status ? `${node} responded with an error: ${message}. Retrying.` : `${node} is not responding. Retrying.`;
}

/** Show the warning banners. `failure` is the ApiError of the latest poll, or null. */
export function showBanners(view, failure) {
  const banners = [];
  if (failure) {
    const name = view ? view.health.node : 'The node';
    const shown = view ? 'Showing the last known state.' : '';
    banners.push(['lost', 'bad', `${describeFailure(failure, name)} ${shown}`]);
  } else {
    const { health } = view;
    if (!health.leader) {
      const effect = 'writes wait or fail, and values may be stale';
      banners.push(['leader', 'bad', `There is no leader: ${effect}.`]);
    }
    const problems = health.problems ?? [];
    banners.push(...problems.map((text) => [`problem ${text}`, 'bad', text]));
    const explained = health.leader ? [] : ['leader', 'caught_up'];
    const failed = Object.entries(health.checks).filter(([name, passed]) => !passed && !explained.includes(name));
    if (failed.length && !problems.length) {
      const names = failed.map(([name]) => name).join(', ');
      banners.push(['checks', 'bad', `${health.node} fails health checks: ${names}. See GET /health for details.`]);
    }
    const gone = view.members.filter((member) => member.state === 'Unknown').map((member) => member.id);
    if (gone.length) banners.push([`gone ${gone}`, 'warn', `Unreachable: ${gone.join(', ')}.`]);
    const leaders = view.members.filter((member) => member.state === 'Leader');
    if (leaders.length > 1) banners.push(['two', 'warn', 'Two members report as leader; one will step down.']);
    if (health.snapshot) banners.push(['snapshot', 'warn', `${health.node} is receiving a snapshot.`]);
  }
  reconcile($('banners'), banners, ([key]) => key, ([, tone]) => el('p', { class: `banner ${tone}` }),
    (banner, one) => setText(banner, one[2]));
}

/** Update the connection indicator in the header. */
export function showLive(state, sinceResponseMs, failure) {
  const texts = {
    waiting: 'Connecting',
    live: 'Live',
    paused: 'Paused',
    lost: sinceResponseMs === null ? 'No response' : `Disconnected for ${formatDuration(sinceResponseMs)}`,
  };
  if (failure?.status) texts.lost = { 401: 'Not signed in', 403: 'Permission denied' }[failure.status] ?? 'Error';
  $('live').dataset.state = state;
  setText($('live-text'), texts[state]);
}
