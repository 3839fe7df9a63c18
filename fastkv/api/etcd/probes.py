"""The routes of the etcd port that need no authentication: `/version` and the health probes."""

from urllib.parse import parse_qsl

from fastkv.api.etcd.context import Context
from fastkv.api.etcd.http2_request import GatewayRequest
from fastkv.api.etcd.maintenance import CLUSTER_VERSION, VERSION, local_alarms

TEXT = b"text/plain; charset=utf-8"
READY_CHECKS = {
    "data_corruption": ("state",),
    "serializable_read": ("state",),
    "linearizable_read": ("leader", "caught_up"),
}
"""The checks of the HTTP port for each of etcd's."""


def version(context: Context, request: GatewayRequest) -> None:
    """Handle `GET /version`, by which clients choose their routes."""
    request.respond_json(200, {"etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION})


def health(context: Context, request: GatewayRequest) -> None:
    """Handle `GET /health`. `exclude` ignores an alarm, and `serializable=true` asks only for stale reads."""
    query = parse_qsl(request.query.decode("latin-1"))
    node = context.service.status()
    reasons = [f"ALARM {name}" for name in local_alarms(context, node) if ("exclude", name) not in query]
    if ("serializable", "true") not in query and not (node.readiness.has_leader and node.readiness.is_caught_up):
        reasons.append("RANGE ERROR: this node has not caught up" if node.leader else "RAFT NO LEADER")
    if reasons:
        request.respond_json(503, {"health": "false", "reason": reasons[0]})
    else:
        request.respond_json(200, {"health": "true", "reason": ""})


def _report(checks: dict[str, bool], request: GatewayRequest) -> None:
    """Respond as etcd does: `exclude` ignores a check, and `verbose` lists those that have passed."""
    query = parse_qsl(request.query.decode("latin-1"), keep_blank_values=True)
    checks = {name: passed for name, passed in checks.items() if ("exclude", name) not in query}
    lines = [f"[+]{name} ok\n" if passed else f"[-]{name} failed\n" for name, passed in checks.items()]
    if not all(checks.values()):
        request.respond(503, "".join(lines).encode(), content_type=TEXT)
    else:
        request.respond(200, "".join(lines if "verbose" in dict(query) else ()).encode() + b"ok\n", content_type=TEXT)


def livez(context: Context, request: GatewayRequest) -> None:
    """Handle `GET /livez`. The response itself is the check, as on the HTTP port: a restart would fix no other."""
    _report({"serializable_read": True}, request)


def readyz(context: Context, request: GatewayRequest) -> None:
    """Handle `GET /readyz` with the checks of the HTTP port, and `GET /readyz/CHECK` with one of etcd's."""
    checks = context.service.status().checks
    etcd_checks = {name: all(checks[each] for each in sources) for name, sources in READY_CHECKS.items()}
    if name := request.path.decode().removeprefix("/readyz").removeprefix("/"):
        _report({name: etcd_checks[name]}, request)
    else:
        covered = {each for sources in READY_CHECKS.values() for each in sources}
        _report(etcd_checks | {name: checks[name] for name in checks if name not in covered}, request)


ROUTES = {
    b"/version": version,
    b"/health": health,
    b"/livez": livez,
    b"/livez/serializable_read": livez,
    b"/readyz": readyz,
    **{f"/readyz/{name}".encode(): readyz for name in READY_CHECKS},
}
