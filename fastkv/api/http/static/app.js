// Entry point: polls the node every second and renders the result. Polling continues while the node is unreachable.

import { ApiError, overview } from './api.js';
import { Chart } from './chart.js';
import { showBanners, showLive, showMembers, showTiles } from './cluster.js';
import { $, formatMs, formatShort, setText } from './dom.js';
import { History } from './history.js';
import { KeyBrowser } from './keys.js';
import { Timeline } from './timeline.js';

const POLL_MS = 1000;

const history = new History();
const timeline = new Timeline();
const keys = new KeyBrowser();
const throughput = new Chart($('throughput'), 'Throughput', [
  { name: 'reads', label: 'Reads', tone: 'one', filled: true },
  { name: 'writes', label: 'Writes', tone: 'two', filled: true },
  { name: 'failed', label: 'Failed', tone: 'three', hideIfZero: true },
], (value) => formatShort(value));
const latency = new Chart($('latency'), 'Latency', [
  { name: 'read50', label: 'Read p50', tone: 'one', dashed: true },
  { name: 'read99', label: 'Read p99', tone: 'one' },
  { name: 'write50', label: 'Write p50', tone: 'two', dashed: true },
  { name: 'write99', label: 'Write p99', tone: 'two' },
], (value, isTick) => (isTick ? `${+value.toPrecision(3)}` : formatMs(value)));

let view = null;
let respondedAt = null;
let lostAt = null;
let isPaused = false;
let timer = 0;
let isPolling = false;

async function poll() {
  clearTimeout(timer);
  if (isPaused || isPolling) return;
  isPolling = true;
  try {
    view = await overview();
    respondedAt = performance.now();
    lostAt = null;
    history.update(view);
    show();
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    lostAt ??= performance.now();
  } finally {
    isPolling = false;
    showState();
    if (!isPaused) timer = setTimeout(poll, POLL_MS);
  }
}

function show() {
  const { health } = view;
  document.title = `${health.leader ? '' : '(no leader) '}${view.cluster} · fastkv console`;
  setText($('where'), `${view.cluster}, served by ${health.node}`);
  setText($('about'), `fastkv ${view.version}. All data comes from ${health.node}; no other node is contacted.`);
  showTiles(view, history);
  showMembers(view, history);
  const samples = history.from(Chart.start(view.now_ms));
  throughput.show(samples, view.now_ms);
  latency.show(samples, view.now_ms);
  timeline.show(view);
  keys.update(view);
}

function showState() {
  const isLost = lostAt !== null;
  document.body.classList.toggle('stale', isLost || isPaused);
  const sinceMs = respondedAt === null ? null : performance.now() - respondedAt;
  showLive(isPaused ? 'paused' : isLost ? 'lost' : view ? 'live' : 'waiting', sinceMs);
  if (view || isLost) showBanners(view, isLost ? performance.now() - lostAt + 1 : 0);
}

$('pause').addEventListener('click', () => {
  isPaused = !isPaused;
  setText($('pause'), isPaused ? 'Resume' : 'Pause');
  keys.pause(isPaused);
  showState();
  if (!isPaused) poll();
});
document.addEventListener('visibilitychange', () => {
  if (!document.hidden) poll();
});

poll();
keys.search();
