// The overview of all shards: the summary tiles, the charts, and how full the quotas and the disks are.

import { Chart } from './chart.js';
import {
  $, UNKNOWN, childrenOf, el, formatBytes, formatInt, formatMs, formatShort, plural, reconcile, setText,
} from './dom.js';
import { isDiskFilling, isQuotaFilling } from './problems.js';
import { hrefOf } from './route.js';

/** @import { History } from './history.js' */

const throughput = new Chart($('throughput'), 'Throughput', [
  { name: 'reads', label: 'Reads', tone: 'one', filled: true },
  { name: 'writes', label: 'Writes', tone: 'two', filled: true },
  { name: 'failed', label: 'Failed', tone: 'three', hideIfZero: true },
], (value, isTick) => (isTick && value % 1 ? `${value}` : formatShort(value)), { minStep: 1 });
const latency = new Chart($('latency'), 'Latency', [
  { name: 'read50', label: 'Read p50', tone: 'one', dashed: true },
  { name: 'read99', label: 'Read p99', tone: 'one' },
  { name: 'write50', label: 'Write p50', tone: 'two', dashed: true },
  { name: 'write99', label: 'Write p99', tone: 'two' },
], (value, isTick) => (isTick ? `${+value.toPrecision(3)}` : formatMs(value)));

/**
 * @param {Overview[]} views
 * @param {(view: Overview) => number} count
 */
const sumOf = (views, count) => views.reduce((sum, view) => sum + count(view), 0);
/** @param {Overview} view */
const onShard = (view) => (view.shards.length ? ` on ${view.cluster}` : '');

/**
 * @param {Overview[]} views This node's comes first.
 * @param {History} history
 */
export function showOverview(views, history) {
  const now = views[0].now_ms;
  const samples = history.from(Chart.start(now));
  const byName = views.toSorted((a, b) => a.cluster.localeCompare(b.cluster));
  showTiles(views, history);
  throughput.show(samples, now);
  latency.show(samples, now);
  showGauges($('space'), byName.flatMap(spaceGauges));
  setText($('space-note'), `${formatBytes(sumOf(views, ({ space }) => space.cluster.live_bytes))} in all`);
  showGauges($('disks'), byName.flatMap(diskGauges));
}

/**
 * @param {Overview} view
 * @returns {Gauge[]}
 */
function diskGauges(view) {
  return view.members.map(({ id, disk }) => {
    const name = id + onShard(view);
    if (!disk?.bytes) return { name, note: 'no report' };
    const note = `${formatBytes(disk.free_bytes)} free`;
    return { name, note, used: disk.bytes - disk.free_bytes, total: disk.bytes, tone: isDiskFilling(disk) ? 'warn' : '' };
  });
}

/**
 * @param {Overview[]} views
 * @param {History} history
 */
function showTiles(views, history) {
  /** @type {Partial<Sample>} */
  const now = history.latest ?? {};
  const [{ health, shards }] = views;
  const led = views.filter((view) => view.health.leader).length;
  const leader = shards.length ? ['Shards', `${led} of ${shards.length}`, 'have a leader', led < shards.length ? 'bad' : '']
    : ['Leader', health.leader ?? 'none', `term ${formatInt(health.term)}`, health.leader ? '' : 'bad'];
  const counted = views.length < shards.length ? [`on ${views.length} of ${shards.length} shards`, 'bad']
    : [shards.length ? `on ${plural(shards.length, 'shard')}` : `revision ${formatInt(health.revision)}`, ''];
  const free = `${formatBytes(Math.min(...views.map((view) => view.disk_free_bytes)))} free on disk`;
  /** @param {number | null | undefined} value */
  const rate = (value) => (value === null || value === undefined ? UNKNOWN : formatShort(value));
  const p99 = now.write99;
  const failing = now.failed ? [`${formatShort(now.failed)} failed per second`, 'bad'] : ['last 5 s', ''];
  const store = health.engine === 'postgres' ? 'Store, in PostgreSQL' : 'Store';
  const tiles = [
    leader,
    ['Reads', rate(now.reads), 'per second', ''],
    ['Writes', rate(now.writes), 'per second', ''],
    ['Write p99', p99 === null || p99 === undefined ? UNKNOWN : formatMs(p99), ...failing],
    ['Keys', formatInt(sumOf(views, (view) => view.health.keys)), ...counted],
    [store, formatBytes(sumOf(views, (view) => view.store_bytes)), free, ''],
  ];
  reconcile($('tiles'), tiles, ([name]) => name, ([name]) => el('div', {}, el('dt', {}, name), el('dd'),
    el('dd', { class: 'sub' })), (tile, [, value, sub, tone]) => {
    tile.className = tone;
    setText(tile.children[1], value);
    setText(tile.children[2], sub);
  });
}

/**
 * Return the live bytes and the quota of each database in use, and the cluster's quota if it has one.
 * @param {Overview} view
 * @returns {Gauge[]}
 */
function spaceGauges(view) {
  const { space, health } = view;
  const whole = view.shards.length ? `Shard ${view.cluster}` : 'Cluster';
  /** @param {Quota} one */
  const gauge = (one) => ({
    used: one.live_bytes, total: one.quota_bytes, tone: one.full ? 'bad' : isQuotaFilling(one) ? 'warn' : '',
  });
  const unused = { live_bytes: 0, quota_bytes: null, full: false, policy: 'noeviction', evicted_keys: 0 };
  const databases = Object.entries({ 0: unused, ...space.databases });
  return [
    ...(space.cluster.quota_bytes ? [{ name: whole, note: 'all databases', ...gauge(space.cluster) }] : []),
    ...databases.map(([db, one]) => {
      const eviction = one.policy === 'noeviction' ? '' : ` · ${one.policy} · ${formatInt(one.evicted_keys)} evicted`;
      const note = plural(health.databases[db] ?? 0, 'key') + eviction;
      return { name: `db ${db}${onShard(view)}`, href: hrefOf('keys', { db: Number(db) }), note, ...gauge(one) };
    }),
  ];
}

/**
 * Show a row for each gauge, with a bar if it has a `total`.
 * @param {HTMLElement} host
 * @param {Gauge[]} gauges
 */
function showGauges(host, gauges) {
  /** @param {Gauge} gauge */
  const create = ({ name, href }) => el('li', {}, el(href ? 'a' : 'b', { href }, name), el('span', { class: 'note' }),
    el('span', { class: 'amount' }), el('div', { role: 'meter', 'aria-label': name }, el('div')));
  reconcile(host, gauges, ({ name }) => name, create, (row, { note, used, total, tone = '' }) => {
    const [, detail, amount, meter] = childrenOf(row);
    const percent = total ? Math.floor(100 * (used ?? 0) / total) : 0;
    const limit = total ? ` of ${formatBytes(total)} (${percent}%)` : ', no quota';
    row.className = tone;
    setText(detail, note);
    setText(amount, used === undefined ? '' : formatBytes(used) + limit);
    meter.hidden = !total;
    meter.ariaValueNow = `${Math.min(percent, 100)}`;
    childrenOf(meter)[0].style.width = `${meter.ariaValueNow}%`;
  });
}
