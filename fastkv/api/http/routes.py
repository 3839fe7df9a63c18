"""The routing table, and the checks that run before a handler."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

from fastkv.api.http.admin import cluster, diagnosis, members
from fastkv.api.http.browser import (
    console,
    console_command,
    consumer_groups,
    delete_matching,
    element_edits,
    elements,
    tree,
)
from fastkv.api.http.connection.auth import authenticate, require_permission
from fastkv.api.http.connection.queued import handle_in_turn
from fastkv.api.http.connection.rate_limits import within_limits
from fastkv.api.http.keys import delete_range, kv, leases, scan, txn, watch
from fastkv.api.http.params import wants_redirect
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError
from fastkv.wire.shard_scope import Scope

Handler = Callable[[Context, Request], None]

IMMEDIATE_OPS: Final = frozenset(
    {"get", "put", "delete", "incr", "txn", "watch", "lease", "lease_keep_alive", "lease_revoke"}
    | {"health", "livez", "readyz"}
)
"""The operations that are small, or that the node itself bounds. All others wait for their turn; see `queued.py`."""


class Method(NamedTuple):
    """One method of a route."""

    op: str
    """The operation label in the metrics."""
    handler: Handler
    scope: Scope
    """What it covers in a sharded deployment. For `Scope.ONE` and `Scope.NAMED`, `handle` names the shard."""


class Route(NamedTuple):
    """One resource."""

    methods: Mapping[bytes, Method]
    allow: bytes
    """The Allow header of a 405 response."""


def _route(**declared: tuple[str, Handler, Scope]) -> Route:
    methods = {
        name.encode(): Method(op, handler if op in IMMEDIATE_OPS else partial(handle_in_turn, handler), scope)
        for name, (op, handler, scope) in declared.items()
    }
    if b"GET" in methods:
        methods[b"HEAD"] = methods[b"GET"]
    return Route(methods, b"Allow: %b\r\n" % b", ".join(sorted(methods)))


KEY_PREFIX: Final = b"/kv/"
KEY = _route(
    GET=("get", kv.get, Scope.KEY),
    PUT=("put", kv.put, Scope.KEY),
    DELETE=("delete", kv.delete, Scope.KEY),
    POST=("incr", kv.post, Scope.KEY),
)
ELEMENTS = _route(
    GET=("elements", elements.list_elements, Scope.KEY),
    POST=("element_edit", element_edits.edit, Scope.KEY),
)
GROUPS = _route(GET=("groups", consumer_groups.list_groups, Scope.KEY))
LEASE = _route(
    GET=("lease_show", leases.lease, Scope.ALL),        # no shard has any
    PUT=("lease_keep_alive", leases.keep_alive, Scope.REFUSED),
    DELETE=("lease_revoke", leases.revoke, Scope.REFUSED),
)
MEMBER = _route(
    PUT=("member_update", members.update, Scope.ONE),
    DELETE=("member_remove", members.remove, Scope.ONE),
)
PROMOTION = _route(POST=("member_promote", members.promote, Scope.ONE))
ROUTES: dict[bytes, Route] = {
    b"/": _route(GET=("root", cluster.root, Scope.ONE)),
    b"/kv": _route(
        GET=("scan", scan.list_keys, Scope.KEY | Scope.ALL),
        DELETE=("delete_prefix", delete_range.delete_prefix, Scope.KEY | Scope.ALL),
    ),
    b"/tree": _route(
        GET=("tree", tree.list_tree, Scope.NAMED),
        DELETE=("tree_delete", delete_matching.delete_part, Scope.NAMED),
    ),
    b"/lease": _route(
        GET=("leases", leases.leases, Scope.ALL),
        POST=("lease", leases.grant, Scope.REFUSED),
    ),
    b"/watch": _route(GET=("watch", watch.watch, Scope.KEY)),
    b"/txn": _route(POST=("txn", txn.transact, Scope.KEY)),
    b"/cluster/status": _route(GET=("cluster_status", cluster.status, Scope.ONE)),
    b"/cluster/overview": _route(GET=("cluster_overview", cluster.overview, Scope.ONE)),
    b"/cluster/leader": _route(
        GET=("cluster_leader", cluster.leader, Scope.ONE),
        POST=("transfer", members.transfer, Scope.ONE),
    ),
    b"/cluster/members": _route(
        GET=("members", members.members, Scope.ONE),
        POST=("member_add", members.add, Scope.ONE),
    ),
    b"/cluster/access": _route(
        GET=("access", members.access, Scope.ONE),
        POST=("access_change", members.change_access, Scope.ALL),
    ),
    b"/cluster/quotas": _route(
        GET=("quotas", members.quotas, Scope.ONE),
        POST=("quota_set", members.set_quota, Scope.NAMED),
    ),
    **{f"/cluster/{name}".encode(): _route(GET=(name, diagnosis.report, Scope.ONE)) for name in diagnosis.PARAMS},
    b"/cluster/settings": _route(
        GET=("settings", diagnosis.report, Scope.ONE),
        POST=("configure", diagnosis.configure, Scope.NAMED),
    ),
    b"/defrag": _route(POST=("defrag", members.defragment, Scope.ONE)),
    b"/cluster/nodes": _route(GET=("cluster_nodes", cluster.nodes, Scope.ONE)),
    b"/cluster/log": _route(GET=("log", cluster.log, Scope.ONE)),
    b"/health": _route(GET=("health", cluster.health, Scope.ONE)),
    b"/livez": _route(GET=("livez", cluster.livez, Scope.ONE)),
    b"/readyz": _route(GET=("readyz", cluster.readyz, Scope.ONE)),
    b"/metrics": _route(GET=("metrics", cluster.metrics, Scope.ONE)),
    b"/console/session": _route(GET=("console_session", console.session, Scope.ONE)),
    b"/console/command": _route(
        GET=("console_commands", console_command.list_commands, Scope.ONE),
        POST=("console_command", console_command.run, Scope.KEY | Scope.ALL | Scope.ONE),
    ),
    **dict.fromkeys(console.BY_PATH, _route(GET=("console", console.page, Scope.ONE))),
}
NAMED_SHARD_OPS: Final = frozenset({"cluster_overview", "quotas", *diagnosis.PARAMS})
"""The operations of `Scope.ONE` that have the parameter `shard`."""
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
        host = request.headers.get(b"host", b"")
        if host not in context.hosts.known and request.path not in PROBES:
            context.hosts.check(host, request.connection.get_extra_info)
        route = _find(request.path)
        if route is None:
            raise HttpError(404, "NOT_FOUND", "route not found; GET / lists all routes")
        method = route.methods.get(request.method)
        if method is None:
            raise HttpError(405, "METHOD_NOT_ALLOWED", "method not allowed for this route", headers=route.allow)
        request.op, handler, scope = method
        if scope is Scope.ONE or scope is Scope.NAMED:
            request.shard = context.service.shards.name
        if not request.is_safe and b"origin" in request.headers:
            reject_cross_origin(request.headers)
        if b"x-fastkv-redirect" in request.headers:
            wants_redirect(request.headers)     # an invalid value must fail for the keys of this shard too
        if request.path in PROBES or request.path in console.BY_PATH:     # a browser does not retry the page's files
            handler(context, request)
            return
        limiter = context.service.addresses.of(request.connection.network)
        if limiter is None:
            _handle_admitted(context, request, handler)
        else:
            within_limits(limiter, request, partial(_handle_admitted, context, request, handler))
    except HttpError as error:
        request.fail(error)
    except Exception:
        request.fail_internal()


def _handle_admitted(context: Context, request: Request, handler: Handler) -> None:
    if context.service.auth_required:
        authenticate(context, request, handler)
    else:
        handler(context, request)


def handle_forwarded(context: Context, request: Request) -> None:
    """Dispatch a forwarded request, as `handle` does."""
    try:
        route = _find(request.path)
        method = None if route is None else route.methods.get(request.method)
        if method is None or not (method.scope & (Scope.KEY | Scope.NAMED) or method.op in NAMED_SHARD_OPS):
            raise HttpError(400, "INVALID_REQUEST", "only a request that is routed by key or by shard can be forwarded")
        request.op = method.op
        if method.scope in (Scope.ONE, Scope.NAMED):
            request.shard = context.service.shards.name
        require_permission(request.path, request.caller)
        method.handler(context, request)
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
