"""Handlers for cluster and node state (status, log, health, metrics) and for `/`, which lists the routes."""

from __future__ import annotations

from typing import Any

from fastkv.api.http.params import MAX_REVISION, Params
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import METRICS, NO_STORE, RETRY_AFTER, HttpError, json_body
from fastkv.version import __version__
from fastkv.wire.client import LOG_ENTRIES, MAX_LOG_ENTRIES

ENDPOINTS = {
    "PUT /kv/{key}": 'store a value: JSON {"value": …} or {"value_base64": …}, or the raw body of any other type',
    "GET /kv/{key}": "read a value",
    "DELETE /kv/{key}": "delete a key",
    "POST /kv/{key}": "add to a number",
    "GET /kv": "list keys: prefix, start, end, limit, reverse, keys_only, cursor, consistency, revision",
    "DELETE /kv": "delete the keys that begin with prefix",
    "GET /lease": "the leases",
    "POST /lease": "a new lease, with which keys end: JSON {ttl}",
    "GET /lease/{id}": "a lease and its keys",
    "PUT /lease/{id}": "keep a lease alive",
    "DELETE /lease/{id}": "end a lease and its keys",
    "GET /watch": "changes as they happen: prefix, key, from, prev",
    "POST /txn": "a transaction: JSON {if, then, else}",
    "GET /cluster/status": "every node, its role and its term",
    "GET /cluster/overview": "every member with its lag, round trips and load, and who led when",
    "GET /cluster/leader": "the leader",
    "GET /cluster/nodes": "the nodes",
    "GET /cluster/members": "who belongs to the cluster, and as what",
    "POST /cluster/members": "add a member: JSON {id, raft, http, vote, replaces}",
    "PUT /cluster/members/{id}": "a member has moved: JSON {raft, http}",
    "DELETE /cluster/members/{id}": "remove a member",
    "POST /cluster/members/{id}/promote": "let a learner vote",
    "POST /cluster/leader": "hand leadership over: JSON {to}, or to whoever can take it best",
    "GET /cluster/access": "who may do what",
    "POST /cluster/access": "set or remove a user, a role or a token",
    "GET /cluster/log": "entries of this node's log: first, limit",
    "GET /health": "whether this node can serve, and how it is",
    "GET /livez": "whether the process works",
    "GET /readyz": "whether the node can serve requests",
    "GET /metrics": "metrics for Prometheus",
    "GET /console": "a page for people, in a browser",
}


def root(context: Context, request: Request) -> None:
    """Handle `GET /`: identify the service and list its routes."""
    Params(request.query, ())
    config = context.service.config
    request.respond_json(
        200,
        {
            "service": "fastkv",
            "version": __version__,
            "node": config.node_id,
            "cluster": config.cluster.name,
            "endpoints": ENDPOINTS,
        },
    )


def status(context: Context, request: Request) -> None:
    """Handle `GET /cluster/status`."""
    Params(request.query, ())
    request.respond_json(200, context.service.cluster_status())


def overview(context: Context, request: Request) -> None:
    """Handle `GET /cluster/overview`: report each member's lag, round-trip time and load for the console."""
    Params(request.query, ())
    request.respond_json(200, context.service.overview(), headers=NO_STORE)


def nodes(context: Context, request: Request) -> None:
    """Handle `GET /cluster/nodes`: return only the nodes of `/cluster/status`."""
    Params(request.query, ())
    cluster = context.service.cluster_status()
    request.respond_json(200, {"cluster_size": cluster["cluster_size"], "nodes": cluster["nodes"]})


def leader(context: Context, request: Request) -> None:
    """Handle `GET /cluster/leader`: return the leader's entry of `/cluster/status`."""
    Params(request.query, ())
    for node in context.service.cluster_status()["nodes"].values():
        if node["is_leader"]:
            request.respond_json(200, node)
            return
    raise HttpError(503, "NO_LEADER", "no leader is known to this node", headers=RETRY_AFTER)


def log(context: Context, request: Request) -> None:
    """Handle `GET /cluster/log`: return entries of this node's log, by default the newest."""
    params = Params(request.query, ("first", "limit"))
    first = params.integer("first", 0, low=0, high=MAX_REVISION)
    limit = params.integer("limit", LOG_ENTRIES, low=1, high=MAX_LOG_ENTRIES)
    request.respond_json(200, context.service.log(first, limit))


def health(context: Context, request: Request) -> None:
    """Handle `GET /health`: return the health report, with status 503 if a check fails."""
    Params(request.query, ())
    report = context.service.health()
    _respond_health(request, report, report)


def readyz(context: Context, request: Request) -> None:
    """Handle `GET /readyz`, the readiness probe: respond with 503 and the failed checks if the node cannot serve."""
    Params(request.query, ())
    report = context.service.health()
    _respond_health(request, report, {"status": report["status"], "checks": report["checks"]})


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
    request.respond(200, context.service.metrics(), content_type=METRICS)


def _respond_health(request: Request, report: dict[str, Any], body: dict[str, Any]) -> None:
    if report["status"] == "ok":
        request.respond(200, json_body(body))
        return
    failed = [name for name, passed in report["checks"].items() if not passed]
    message = f"this node cannot serve: {', '.join(failed)} failed"
    request.fail(HttpError(503, "UNAVAILABLE", message, fields={**body, "failed": failed}, headers=RETRY_AFTER))
