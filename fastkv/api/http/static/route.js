// The page's address, such as `#keys?db=1&key=jobs`. It is a fragment, so that it works behind any proxy.

const VIEWS = ['overview', 'keys', 'diagnosis', 'cluster'];

/** Return the current `view` and its `params`. */
export function currentRoute() {
  const [, view, query] = location.hash.match(/^#?([^?]*)(.*)/);
  return { view: VIEWS.includes(view) ? view : VIEWS[0], params: Object.fromEntries(new URLSearchParams(query)) };
}

/** Return the address of a view. Empty parameters are omitted. */
export function hrefOf(view, params = {}) {
  const query = `${new URLSearchParams(Object.entries(params).filter(([, value]) => value))}`;
  return `#${view}${query && '?'}${query.replace(/%3A|%2F/g, decodeURIComponent)}`;
}

/** Change parameters of the current view. With `replace`, the back button skips the previous address. */
export function navigate(changes, { replace = false } = {}) {
  const { view, params } = currentRoute();
  const href = hrefOf(view, { ...params, ...changes });
  if (href === location.hash) return;
  history[replace ? 'replaceState' : 'pushState'](null, '', href);
  dispatchEvent(new Event('hashchange'));
}

/** Call `show` with the route, now and whenever it changes. */
export function onRoute(show) {
  // Earlier releases linked to a database as `?db=1`.
  if (location.search) history.replaceState(null, '', `${location.pathname}#keys${location.search}`);
  addEventListener('hashchange', () => show(currentRoute()));
  show(currentRoute());
}
