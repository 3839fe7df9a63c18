"""The routes of the etcd port that need no authentication: `/version` and the health probes."""

from __future__ import annotations

from urllib.parse import parse_qsl

from fastkv.api.etcd.context import Context
from fastkv.api.etcd.maintenance import CLUSTER_VERSION, VERSION, local_alarms
from fastkv.api.http.request import Request

TEXT = b"text/plain; charset=utf-8"


def version(context: Context, request: Request) -> None:
    """Handle `GET /version`, by which clients choose their routes."""
    request.respond_json(200, {"etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION})


def health(context: Context, request: Request) -> None:
    """Handle `GET /health`. `exclude` ignores an alarm, and `serializable=true` ignores the lack of a leader."""
    query = parse_qsl(request.query.decode("latin-1"))
    node = context.service.status()
    reasons = [f"ALARM {name}" for name in local_alarms(context, node) if ("exclude", name) not in query]
    if not node.leader and ("serializable", "true") not in query:
        reasons.append("RAFT NO LEADER")
    if reasons:
        request.respond_json(503, {"health": "false", "reason": reasons[0]})
    else:
        request.respond_json(200, {"health": "true", "reason": ""})


def livez(context: Context, request: Request) -> None:
    """Handle `GET /livez`. The response itself is the check, as on the HTTP port."""
    request.respond(200, b"ok\n", content_type=TEXT)


def readyz(context: Context, request: Request) -> None:
    """Handle `GET /readyz`, with the checks of the HTTP port."""
    failed = [f"[-]{name} failed\n" for name, passed in context.service.health()["checks"].items() if not passed]
    request.respond(503 if failed else 200, "".join(failed).encode() or b"ok\n", content_type=TEXT)


ROUTES = {b"/version": version, b"/health": health, b"/livez": livez, b"/readyz": readyz}
