// The page's address, such as `#keys?db=1&key=jobs`. It is a fragment, so that it works behind any proxy.

import { required } from './dom.js';

const VIEWS = ['overview', 'keys', 'command', 'diagnosis', 'cluster'];

/**
 * Return the current `view` and its `params`.
 * @returns {Route}
 */
export function currentRoute() {
  const [, view, query] = required(location.hash.match(/^#?([^?]*)(.*)/));
  return { view: VIEWS.includes(view) ? view : VIEWS[0], params: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * Return the address of a view. Empty parameters are omitted.
 * @param {string} view
 * @param {LinkParams} [params]
 */
export function hrefOf(view, params = {}) {
  const given = Object.entries(params).filter(([, value]) => value);
  const query = `${new URLSearchParams(given.map(([name, value]) => [name, `${value}`]))}`;
  return `#${view}${query && '?'}${query.replace(/%3A|%2F/g, decodeURIComponent)}`;
}

/**
 * Change parameters of the current view. With `replace`, the back button skips the previous address.
 * @param {LinkParams} changes
 * @param {{replace?: boolean}} [options]
 */
export function navigate(changes, { replace = false } = {}) {
  const { view, params } = currentRoute();
  const href = hrefOf(view, { ...params, ...changes });
  if (href === location.hash) return;
  history[replace ? 'replaceState' : 'pushState'](null, '', href);
  dispatchEvent(new Event('hashchange'));
}

/**
 * Call `show` with the route, now and whenever it changes.
 * @param {(route: Route) => void} show
 */
export function onRoute(show) {
  addEventListener('hashchange', () => show(currentRoute()));
  show(currentRoute());
}
