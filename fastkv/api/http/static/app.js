// Entry point: shows the view in the address, and polls the node every second, even while it is unreachable.

import { ApiError, overview, session as fetchSession } from './api.js';
import { showMembers, showShards, showSites } from './cluster.js';
import { CommandView } from './command.js';
import { DiagnosisView } from './diagnosis.js';
import { $, childrenOf, focusedElement, queryAll, setText } from './dom.js';
import { History } from './history.js';
import { KeysView, readableLinks } from './keys.js';
import { askForLogin, showUser, watchLogin } from './login.js';
import { showOverview } from './overview.js';
import { showFailure, showLive, showProblems } from './problems.js';
import { currentRoute, hrefOf, onRoute } from './route.js';
import { otherOverviews, setShards } from './shards.js';
import { Timeline } from './timeline.js';

const POLL_MS = 1000;
// Without the overview's revision, each poll reads the keys again.
const RESTRICTED_POLL_MS = 3000;
const STATUS_VIEWS = ['overview', 'diagnosis', 'cluster'];

const history = new History();
const timeline = new Timeline();
const isBrowsing = () => !$('view-keys').hidden && $('login').hidden && !isPaused && !document.hidden;
const keys = new KeysView(isBrowsing);
const command = new CommandView();
const diagnosis = new DiagnosisView();

/** @type {Session | null} */
let session = null;
/**
 * The overviews of this node's shard or cluster, and then of the other shards.
 * @type {Overview[]}
 */
let views = [];
/** @type {number | null} */
let respondedAt = null;
/** @type {ApiError | null} */
let failure = null;
let isPaused = false;
let timer = 0;
let isPolling = false;

async function poll() {
  clearTimeout(timer);
  if (isPaused || isPolling) return;
  isPolling = true;
  try {
    if (failure?.status || !session?.may_see_status) showSession(await fetchSession());
    if (session?.may_see_status) await pollOverviews(session.cluster);
    else if (isBrowsing()) keys.update([]);
    respondedAt = performance.now();
    failure = null;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    failure = error;
    if (error.status) respondedAt = performance.now();
    if (error.status === 401) askForLogin(error.message);
  } finally {
    isPolling = false;
    showState();
    const waitMs = session?.may_see_status === false ? RESTRICTED_POLL_MS : POLL_MS;
    if (!isPaused && $('login').hidden) timer = setTimeout(poll, waitMs);
  }
}

/** @param {string} own */
async function pollOverviews(own) {
  const [view, others] = await Promise.all([overview(), otherOverviews(own)]);
  views = [view, ...others];
  history.update(view, others);
  configure({ ...view, database_limit: view.health.database_limit });
  setText($('where'), `${view.cluster}, served by ${view.health.node}`);
  setText($('about'), `fastkv ${view.version}. This page contacts only ${view.health.node}.`);
  showTitle();
  showProblems(views);
  showOverview(views, history);
  showCluster();
  if (isBrowsing()) keys.update(views);
}

/** @param {Session} found */
function showSession(found) {
  const previous = session;
  if (previous && previous.user !== found.user) location.reload();
  session = found;
  showUser(found.user);
  configure(found);
  keys.showReadable(found.readable);
  for (const name of STATUS_VIEWS) $(`to-${name}`).hidden = !found.may_see_status;
  if (!found.may_see_status) setText($('where'), found.cluster);
  if (!previous) $('to-keys').href = readableLinks(found.readable)[0]?.href ?? '#keys';
  if (!previous) onRoute(showRoute);
  else if (previous.may_see_status !== found.may_see_status) showRoute(currentRoute());
}

/** @param {Setup} setup */
function configure(setup) {
  setShards(setup.shards);
  keys.configure(setup);
  command.configure(setup);
}

function showCluster() {
  const [own] = views;
  if (!own) return;
  const view = views.find(({ cluster }) => cluster === currentRoute().params.shard) ?? own;
  showMembers(view, history, view === own);
  showSites(view);
  showShards(own, view.cluster);
  timeline.show(view);
}

function showTitle() {
  const { view: name, params } = currentRoute();
  const parts = [params.key, $(`to-${name}`).firstChild?.textContent, session?.cluster, 'fastkv'];
  const state = views.some(({ health }) => !health.leader) ? '(no leader) ' : '';
  document.title = state + parts.filter(Boolean).join(' · ');
}

/** @param {Route} route */
function showRoute({ view: name, params }) {
  if ($(`to-${name}`).hidden) {
    location.replace($('to-keys').hash);
    return;
  }
  const isEntered = $(`view-${name}`).hidden;
  for (const link of childrenOf($('views'))) link.ariaCurrent = link.id === `to-${name}` ? 'page' : null;
  for (const each of queryAll(document, '.view')) each.hidden = each.id !== `view-${name}`;
  $(`to-${name}`).href = hrefOf(name, params);      // a view reopens as it was left
  if (focusedElement().closest('[hidden]')) $(`view-${name}`).focus();
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();      // it is about the previous key
  showTitle();
  if (name === 'keys') keys.show(params);
  if (name === 'command') command.show();
  if (name === 'command' && isEntered) $('command').focus();
  if (name === 'diagnosis') diagnosis.show(params);
  if (name === 'cluster') showCluster();
  if (isEntered && views.length && isBrowsing()) keys.update(views);
}

function liveState() {
  if (isPaused) return 'paused';
  if (failure) return 'lost';
  return respondedAt === null ? 'waiting' : 'live';
}

function showState() {
  document.body.classList.toggle('stale', failure !== null || isPaused);
  const sinceMs = respondedAt === null ? null : performance.now() - respondedAt;
  showLive(liveState(), sinceMs, failure);
  showFailure(views[0] ?? null, failure?.status === 401 ? null : failure);
}

$('pause').addEventListener('click', () => {
  isPaused = !isPaused;
  setText($('pause'), isPaused ? 'Resume' : 'Pause');
  showState();
  if (!isPaused) poll();
});
document.addEventListener('visibilitychange', () => {
  if (!document.hidden && $('login').hidden) poll();
});
document.addEventListener('keydown', (event) => {
  const isTyping = event.target instanceof Element && event.target.closest('input, textarea, dialog');
  if (event.key !== '/' || isTyping || !session || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  location.hash = $('to-keys').hash;
  showRoute(currentRoute());
  $('pattern').focus();
});

watchLogin(() => {
  $('login').hidden = true;
  poll();
});
poll();
