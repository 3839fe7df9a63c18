"""The routing table, and the checks that run before a handler."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from fastkv.api.http import (
    cluster,
    console,
    consumer_groups,
    delete_range,
    diagnosis,
    element_edits,
    elements,
    kv,
    leases,
    members,
    scan,
    tree,
    txn,
    watch,
)
from fastkv.api.http.auth import authenticate
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError

Handler = Callable[[Context, Request], None]


class Route(NamedTuple):
    """One resource: for each method, the operation label in the metrics and the handler."""

    methods: Mapping[bytes, tuple[str, Handler]]
    allow: bytes
    """The Allow header of a 405 response."""


def _route(**handlers: tuple[str, Handler]) -> Route:
    methods = {method.encode(): handler for method, handler in handlers.items()}
    if b"GET" in methods:
        methods[b"HEAD"] = methods[b"GET"]
    return Route(methods, b"Allow: %b\r\n" % b", ".join(sorted(methods)))


KEY_PREFIX: Final = b"/kv/"
KEY = _route(GET=("get", kv.get), PUT=("put", kv.put), DELETE=("delete", kv.delete), POST=("incr", kv.post))
ELEMENTS = _route(GET=("elements", elements.list_elements), POST=("element_edit", element_edits.edit))
GROUPS = _route(GET=("groups", consumer_groups.list_groups))
LEASE = _route(
    GET=("lease_show", leases.lease),
    PUT=("lease_keep_alive", leases.keep_alive),
    DELETE=("lease_revoke", leases.revoke),
)
MEMBER = _route(PUT=("member_update", members.update), DELETE=("member_remove", members.remove))
PROMOTION = _route(POST=("member_promote", members.promote))
ROUTES: dict[bytes, Route] = {
    b"/": _route(GET=("root", cluster.root)),
    b"/kv": _route(GET=("scan", scan.list_keys), DELETE=("delete_prefix", delete_range.delete_prefix)),
    b"/tree": _route(GET=("tree", tree.list_tree)),
    b"/lease": _route(GET=("leases", leases.leases), POST=("lease", leases.grant)),
    b"/watch": _route(GET=("watch", watch.watch)),
    b"/txn": _route(POST=("txn", txn.transact)),
    b"/cluster/status": _route(GET=("cluster_status", cluster.status)),
    b"/cluster/overview": _route(GET=("cluster_overview", cluster.overview)),
    b"/cluster/leader": _route(GET=("cluster_leader", cluster.leader), POST=("transfer", members.transfer)),
    b"/cluster/members": _route(GET=("members", members.members), POST=("member_add", members.add)),
    b"/cluster/access": _route(GET=("access", members.access), POST=("access_change", members.change_access)),
    b"/cluster/quotas": _route(GET=("quotas", members.quotas), POST=("quota_set", members.set_quota)),
    **{f"/cluster/{name}".encode(): _route(GET=(name, diagnosis.report)) for name in diagnosis.PARAMS},
    b"/cluster/settings": _route(GET=("settings", diagnosis.report), POST=("configure", diagnosis.configure)),
    b"/defrag": _route(POST=("defrag", members.defragment)),
    b"/cluster/nodes": _route(GET=("cluster_nodes", cluster.nodes)),
    b"/cluster/log": _route(GET=("log", cluster.log)),
    b"/health": _route(GET=("health", cluster.health)),
    b"/livez": _route(GET=("livez", cluster.livez)),
    b"/readyz": _route(GET=("readyz", cluster.readyz)),
    b"/metrics": _route(GET=("metrics", cluster.metrics)),
    **{path: _route(GET=("console", console.page)) for path in console.BY_PATH},
}
PROBES: Final = frozenset({b"/health", b"/livez", b"/readyz"})
"""Health probes. Load balancers and orchestrators call these without authenticating."""


def _is_slash_significant(request: Request) -> bool:
    """Return whether the slash at the end of a request's path changes its meaning."""
    if request.path == leases.PREFIX:
        return request.method != b"POST"        # `GET /lease/$UNSET` must not look like a live lease
    return request.path in ROUTES or request.path.startswith((KEY_PREFIX, elements.PREFIX, consumer_groups.PREFIX))


def _find(path: bytes) -> Route | None:
    if path.startswith(KEY_PREFIX):
        return KEY
    if path.startswith(elements.PREFIX):
        return ELEMENTS
    if path.startswith(consumer_groups.PREFIX):
        return GROUPS
    if path.startswith(leases.PREFIX):
        return LEASE
    if not path.startswith(members.PREFIX):
        return ROUTES.get(path)
    member_path = path.removeprefix(members.PREFIX)
    if member_path.endswith(members.PROMOTE):
        return PROMOTION
    return MEMBER if member_path and b"/" not in member_path else None


def handle(context: Context, request: Request) -> None:
    """Dispatch a request to its handler. Respond with an error if there is no handler or the handler raises."""
    try:
        if request.failure is not None:
            raise request.failure
        if request.path.endswith(b"/") and not _is_slash_significant(request):
            request.path = request.path.rstrip(b"/")        # before the checks of permissions, which go by the path
        if request.connection.probes_only and request.path not in PROBES:
            raise HttpError(400, "INVALID_REQUEST", "this port requires TLS: use https://")
        route = _find(request.path)
        if route is None:
            raise HttpError(404, "NOT_FOUND", "route not found; GET / lists all routes")
        method = route.methods.get(request.method)
        if method is None:
            raise HttpError(405, "METHOD_NOT_ALLOWED", "method not allowed for this route", headers=route.allow)
        request.op, handler = method
        if not request.is_safe and b"origin" in request.headers:
            reject_cross_origin(request.headers)
        if request.path in PROBES:
            handler(context, request)
            return
        request.apply_rate_limit(context.service.addresses.of(request.connection.network))
        if context.service.auth_required:
            authenticate(context, request, handler)
        else:
            handler(context, request)
    except HttpError as error:
        request.fail(error)
    except Exception:
        request.fail_internal()


def reject_cross_origin(headers: dict[bytes, bytes]) -> None:
    """Reject a cross-origin write from a browser (CSRF protection).

    A cross-origin PUT or DELETE needs a CORS preflight, which this server never grants. A form-like POST needs none,
    and can reach every address that the user can. The browser does send the page's origin in `Origin`, which is checked
    here. Other clients send no `Origin`.
    """
    origin = headers[b"origin"].partition(b"://")[2]
    if origin.lower() != headers.get(b"host", b"").lower():
        raise HttpError(403, "CROSS_ORIGIN", "cross-origin request rejected; nothing was done")
