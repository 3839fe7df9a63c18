// Entry point: polls the node every second and renders the result. Polling continues while the node is unreachable.

import { ApiError, overview, user } from './api.js';
import { Chart } from './chart.js';
import { showBanners, showLive, showMembers, showShards, showSpace, showTiles } from './cluster.js';
import { Diagnosis } from './diagnosis.js';
import { $, formatMs, formatShort, setText } from './dom.js';
import { History } from './history.js';
import { KeyBrowser } from './keys.js';
import { Timeline } from './timeline.js';

const POLL_MS = 1000;
const DENIED_POLL_MS = 5000;

const history = new History();
const timeline = new Timeline();
const keys = new KeyBrowser();
const diagnosis = new Diagnosis();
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

let view = null;
let respondedAt = null;
let failure = null;
let userName = null;
let isPaused = false;
let timer = 0;
let isPolling = false;

async function poll() {
  clearTimeout(timer);
  if (isPaused || isPolling) return;
  isPolling = true;
  try {
    if (userName === null) showUser(await user());
    view = await overview();
    respondedAt = performance.now();
    failure = null;
    history.update(view);
    show();
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    failure = error;
    if (error.status) respondedAt = performance.now();
  } finally {
    isPolling = false;
    showState();
    // After a 401, every further request would make the browser ask for a password again.
    const status = failure?.status;
    if (!isPaused && status !== 401) timer = setTimeout(poll, status === 403 ? DENIED_POLL_MS : POLL_MS);
  }
}

function showUser(name) {
  userName = name;
  setText($('user'), `Signed in as ${name}`);
  $('user').hidden = !name;
}

function show() {
  const { health } = view;
  document.title = `${health.leader ? '' : '(no leader) '}${view.cluster} · fastkv console`;
  setText($('where'), `${view.cluster}, served by ${health.node}`);
  setText($('about'), `fastkv ${view.version}. All data comes from ${health.node}; no other node is contacted.`);
  showTiles(view, history);
  showMembers(view, history);
  showShards(view);
  showSpace(view);
  const samples = history.from(Chart.start(view.now_ms));
  throughput.show(samples, view.now_ms);
  latency.show(samples, view.now_ms);
  timeline.show(view);
  keys.update(view);
  diagnosis.update(view);
}

function showState() {
  document.body.classList.toggle('stale', failure !== null || isPaused);
  document.body.classList.toggle('denied', failure?.status === 403 && !view);
  if (failure?.status === 401) {
    userName = null;
    $('user').hidden = true;
  }
  const sinceMs = respondedAt === null ? null : performance.now() - respondedAt;
  showLive(isPaused ? 'paused' : failure ? 'lost' : view ? 'live' : 'waiting', sinceMs, failure);
  if (view || failure) showBanners(view, failure);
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
