"""Handlers for cluster and node state (status, log, health, metrics) and for `/`, which lists the routes."""

from typing import Any

from fastkv.api.http.params import MAX_REVISION, Params
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import METRICS, NO_STORE, RETRY_AFTER, HttpError
from fastkv.api.http.shards.forwarding import forward_if_named
from fastkv.version import __version__
from fastkv.wire.client import LOG_ENTRIES, MAX_LOG_ENTRIES

ENDPOINTS = {
    "PUT /kv/{key}": 'store a value: JSON {"value": …} or {"value_base64": …}, or the raw body of any other type',
    "GET /kv/{key}": "read a value",
    "DELETE /kv/{key}": "delete a key",
    "POST /kv/{key}": "increment a number or append to a value: incr, append",
    "GET /kv": "list keys: prefix, start, end, limit, reverse, keys_only, cursor, consistency, revision",
    "DELETE /kv": "delete all keys with a prefix: prefix",
    "GET /tree": "list the folders and keys below a prefix: prefix, numbered, match, type, start, limit, count, shard",
    "DELETE /tree": "delete a part of the keys that match a pattern: prefix, match, type, start, shard",
    "GET /elements/{key}": "list the elements of a Redis collection: start, reverse, match, limit, cursor, consistency",
    "POST /elements/{key}": "add, replace or remove one element of a Redis collection: JSON {type, remove, add}",
    "GET /groups/{key}": "list the consumer groups of a stream, with their lag and pending entries: limit",
    "GET /lease": "list leases",
    "POST /lease": "grant a lease: JSON {ttl}",
    "GET /lease/{id}": "show a lease and its keys",
    "PUT /lease/{id}": "keep a lease alive",
    "DELETE /lease/{id}": "revoke a lease and delete its keys",
    "GET /watch": "stream changes: prefix, key, from, prev",
    "POST /txn": "execute a transaction: JSON {if, then, else}",
    "GET /cluster/status": "role and term of every node",
    "GET /cluster/overview": "lag, round-trip times and load of every member, and the leadership history",
    "GET /cluster/leader": "the current leader",
    "GET /cluster/nodes": "list nodes",
    "GET /cluster/members": "list members and their roles",
    "POST /cluster/members": "add a member: JSON {id, raft, http, vote, replaces}",
    "PUT /cluster/members/{id}": "update a member's address: JSON {raft, http}",
    "DELETE /cluster/members/{id}": "remove a member",
    "POST /cluster/members/{id}/promote": "promote a learner to voter",
    "POST /cluster/leader": "transfer leadership: JSON {to}, or no body for the best candidate",
    "GET /cluster/access": "list users, roles and tokens",
    "POST /cluster/access": "set or remove a user, a role or a token",
    "GET /cluster/quotas": "live bytes, quotas and eviction policies",
    "POST /cluster/quotas": "set a quota or an eviction policy: JSON {db, bytes, policy}",
    "GET /cluster/usage": "live bytes by prefix, and the biggest keys: prefix, start, end, limit",
    "GET /cluster/hotkeys": "the keys with the most reads and writes: seconds, limit",
    "GET /cluster/slowlog": "the slowest recent requests of all APIs: limit",
    "GET /cluster/clients": "the connections of all APIs: limit",
    "GET /cluster/settings": "the settings that can change without a restart",
    "POST /cluster/settings": "change some of them on all nodes: JSON {name: value}",
    "POST /defrag": "return this node's unused space to its disk",
    "GET /cluster/log": "entries of this node's log: first, limit",
    "GET /health": "health report of this node",
    "GET /livez": "liveness probe",
    "GET /readyz": "readiness probe",
    "GET /metrics": "Prometheus metrics",
    "GET /console": "web console",
    "GET /console/session": "for the console: what the user may do",
    "GET /console/command": "for the console: the usage of the Redis commands",
    "POST /console/command": "for the console: run one Redis command",
}


def root(context: Context, request: Request) -> None:
    """Handle `GET /`: identify the service and the caller, and list its routes."""
    Params(request.query, ())
    config = context.service.config
    request.respond_json(
        200,
        {
            "service": "fastkv",
            "version": __version__,
            "node": config.node_id,
            "cluster": config.cluster.name,
            **({"user": request.caller.name} if request.caller.name else {}),
            "endpoints": ENDPOINTS,
        },
    )


def status(context: Context, request: Request) -> None:
    """Handle `GET /cluster/status`."""
    Params(request.query, ())
    reports = context.service.reports
    request.respond_json(200, {**reports.cluster_status(), **reports.describe_sites()})


def overview(context: Context, request: Request) -> None:
    """Handle `GET /cluster/overview`: report each member's lag, round-trip time and load for the console."""
    if not forward_if_named(context, request, Params(request.query, ("shard",))):
        request.respond_json(200, context.service.reports.overview(), headers=NO_STORE)


def nodes(context: Context, request: Request) -> None:
    """Handle `GET /cluster/nodes`: return only the nodes of `/cluster/status`."""
    Params(request.query, ())
    cluster = context.service.reports.cluster_status()
    request.respond_json(200, {"cluster_size": cluster["cluster_size"], "nodes": cluster["nodes"]})


def leader(context: Context, request: Request) -> None:
    """Handle `GET /cluster/leader`: return the leader's entry of `/cluster/status`."""
    Params(request.query, ())
    for node in context.service.reports.cluster_status()["nodes"].values():
        if node["is_leader"]:
            request.respond_json(200, node)
            return
    raise HttpError(503, "NO_LEADER", "this node does not know of a leader", headers=RETRY_AFTER)


def log(context: Context, request: Request) -> None:
    """Handle `GET /cluster/log`: return entries of this node's log, by default the newest."""
    params = Params(request.query, ("first", "limit"))
    first = params.integer("first", 0, low=0, high=MAX_REVISION)
    limit = params.integer("limit", LOG_ENTRIES, low=1, high=MAX_LOG_ENTRIES)
    request.respond_json(200, context.service.reports.log(first, limit))


def health(context: Context, request: Request) -> None:
    """Handle `GET /health`: return the health report, with status 503 if a check fails."""
    Params(request.query, ())
    report = context.service.reports.health()
    if context.service.auth_required:       # probes do not authenticate, and a database may belong to one tenant
        report = {name: value for name, value in report.items() if name != "databases"}
    _respond_health(request, report, report)


def readyz(context: Context, request: Request) -> None:
    """Handle `GET /readyz`, the readiness probe: respond with 503 and the failed checks if the node cannot serve."""
    Params(request.query, ())
    checks = context.service.status().checks
    report = {"status": "ok" if all(checks.values()) else "unavailable", "checks": checks}
    _respond_health(request, report, report)


def livez(context: Context, request: Request) -> None:
    """Handle `GET /livez`, the liveness probe.

    The response itself is the check, because the node's event loop produces it. A node whose disk or log fails
    permanently exits, so it does not respond. A node that is waiting for a leader is alive, and a restart would not
    help.
    """
    Params(request.query, ())
    request.respond_json(200, {"status": "ok"})


def metrics(context: Context, request: Request) -> None:
    """Handle `GET /metrics`: return metrics in the Prometheus text format."""
    request.respond(200, context.service.reports.metrics(), content_type=METRICS)


def _respond_health(request: Request, report: dict[str, Any], body: dict[str, Any]) -> None:
    if report["status"] == "ok":
        request.respond_json(200, body)
        return
    failed = [name for name, passed in report["checks"].items() if not passed]
    message = f"this node is not ready; failed health checks: {', '.join(failed)}"
    request.fail(HttpError(503, "UNAVAILABLE", message, fields={**body, "failed": failed}, headers=RETRY_AFTER))
