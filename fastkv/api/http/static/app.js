// Entry point: shows the view in the address, and polls the node every second, even while it is unreachable.

import { ApiError, overview, user } from './api.js';
import { showMembers, showShards, showSites } from './cluster.js';
import { DiagnosisView } from './diagnosis.js';
import { $, childrenOf, focusedElement, queryAll, setText } from './dom.js';
import { History } from './history.js';
import { KeysView } from './keys.js';
import { showOverview } from './overview.js';
import { showFailure, showLive, showProblems } from './problems.js';
import { currentRoute, hrefOf, onRoute } from './route.js';
import { Timeline } from './timeline.js';

const POLL_MS = 1000;
const DENIED_POLL_MS = 5000;

const history = new History();
const timeline = new Timeline();
const isBrowsing = () => !$('view-keys').hidden && !isPaused && !document.hidden;
const keys = new KeysView(isBrowsing);
const diagnosis = new DiagnosisView();

/** @type {Overview | null} */
let view = null;
/** @type {number | null} */
let respondedAt = null;
/** @type {ApiError | null} */
let failure = null;
/** @type {string | null} */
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
    show(view);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    failure = error;
    if (error.status) respondedAt = performance.now();
    if (error.status === 403 && !location.hash) location.replace('#keys');
    if (error.status === 403 && isBrowsing()) keys.update(null);
  } finally {
    isPolling = false;
    showState();
    // After a 401, every further request would make the browser ask for a password again.
    const status = failure?.status;
    if (!isPaused && status !== 401) timer = setTimeout(poll, status === 403 ? DENIED_POLL_MS : POLL_MS);
  }
}

/** @param {string} name */
function showUser(name) {
  userName = name;
  setText($('user'), `Signed in as ${name}`);
  $('user').hidden = !name;
}

/** @param {Overview} view */
function show(view) {
  const { health } = view;
  showTitle();
  setText($('where'), `${view.cluster}, served by ${health.node}`);
  setText($('about'), `fastkv ${view.version}. All data comes from ${health.node}; no other node is contacted.`);
  showProblems(view);
  showOverview(view, history);
  showMembers(view, history);
  showSites(view);
  showShards(view);
  timeline.show(view);
  if (isBrowsing()) keys.update(view);
}

function showTitle() {
  const { view: name, params } = currentRoute();
  const parts = [params.key, $(`to-${name}`).firstChild?.textContent, view?.cluster, 'fastkv'];
  document.title = `${view && !view.health.leader ? '(no leader) ' : ''}${parts.filter(Boolean).join(' · ')}`;
}

/** @param {Route} route */
function showRoute({ view: name, params }) {
  const isEntered = $(`view-${name}`).hidden;
  for (const link of childrenOf($('views'))) link.ariaCurrent = link.id === `to-${name}` ? 'page' : null;
  for (const each of queryAll(document, '.view')) each.hidden = each.id !== `view-${name}`;
  $(`to-${name}`).href = hrefOf(name, params);      // a view reopens as it was left
  if (focusedElement().closest('[hidden]')) $(`view-${name}`).focus();
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();      // it is about the previous key
  showTitle();
  if (name === 'keys') keys.show(params);
  if (name === 'diagnosis') diagnosis.show(params);
  if (isEntered && view && isBrowsing()) keys.update(view);
}

function liveState() {
  if (isPaused) return 'paused';
  if (failure) return 'lost';
  return view ? 'live' : 'waiting';
}

function showState() {
  document.body.classList.toggle('stale', failure !== null || isPaused);
  document.body.classList.toggle('denied', failure?.status === 403 && !view);
  if (failure?.status === 401) {
    userName = null;
    $('user').hidden = true;
  }
  const sinceMs = respondedAt === null ? null : performance.now() - respondedAt;
  showLive(liveState(), sinceMs, failure);
  showFailure(view, failure);
}

$('pause').addEventListener('click', () => {
  isPaused = !isPaused;
  setText($('pause'), isPaused ? 'Resume' : 'Pause');
  showState();
  if (!isPaused) poll();
});
document.addEventListener('visibilitychange', () => {
  if (!document.hidden) poll();
});
document.addEventListener('keydown', (event) => {
  const isTyping = event.target instanceof Element && event.target.closest('input, textarea, dialog');
  if (event.key !== '/' || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  location.hash = $('to-keys').hash;
  showRoute(currentRoute());
  $('pattern').focus();
});

onRoute(showRoute);
poll();
