// The overview: the summary tiles, the charts, and how full the quotas and the disks are.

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
 * @param {Overview} view
 * @param {History} history
 */
export function showOverview(view, history) {
  const samples = history.from(Chart.start(view.now_ms));
  showTiles(view, history);
  throughput.show(samples, view.now_ms);
  latency.show(samples, view.now_ms);
  showSpace(view);
  showGauges($('disks'), view.members.map(({ id, disk }) => (!disk?.bytes ? { name: id, note: 'no report' } : {
    name: id, note: `${formatBytes(disk.free_bytes)} free`, used: disk.bytes - disk.free_bytes, total: disk.bytes,
    tone: isDiskFilling(disk) ? 'warn' : '',
  })));
}

/**
 * @param {Overview} view
 * @param {History} history
 */
function showTiles(view, history) {
  /** @type {Partial<Sample>} */
  const now = history.latest ?? {};
  const { health } = view;
  /** @param {number | null | undefined} value */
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

/**
 * Show the live bytes and the quota of each database in use, and the cluster's quota if it has one.
 * @param {Overview} view
 */
function showSpace({ space, health }) {
  /** @param {Quota} one */
  const gauge = (one) => ({
    used: one.live_bytes, total: one.quota_bytes, tone: one.full ? 'bad' : isQuotaFilling(one) ? 'warn' : '',
  });
  const unused = { live_bytes: 0, quota_bytes: null, full: false, policy: 'noeviction', evicted_keys: 0 };
  const databases = Object.entries({ 0: unused, ...space.databases });
  showGauges($('space'), [
    ...(space.cluster.quota_bytes ? [{ name: 'Cluster', note: 'all databases', ...gauge(space.cluster) }] : []),
    ...databases.map(([db, one]) => {
      const eviction = one.policy === 'noeviction' ? '' : ` · ${one.policy} · ${formatInt(one.evicted_keys)} evicted`;
      const note = plural(health.databases[db] ?? 0, 'key') + eviction;
      return { name: `db ${db}`, href: hrefOf('keys', { db: Number(db) }), note, ...gauge(one) };
    }),
  ]);
  setText($('space-note'), `${formatBytes(space.cluster.live_bytes)} in all`);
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
