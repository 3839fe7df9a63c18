"""Admin handlers for members, leadership, access, quotas and defragmentation. Any node accepts these requests."""

from typing import Any

from fastkv._core.codes import Status
from fastkv.api.http.body_parser import parse_json, parse_json_object, require_object
from fastkv.api.http.params import Params, excerpt, invalid, percent_decode
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError, error_from_status
from fastkv.api.http.shards.cross_shard import require_shard_name
from fastkv.api.http.shards.forwarding import forward_if_named

PREFIX = b"/cluster/members/"
PROMOTE = b"/promote"
ACCESS_FIELDS = {
    "set", "add", "remove", "name", "roles", "password", "read", "write", "rights", "commands", "user", "sha256",
    "ends_ms", "note",
}  # fmt: skip


def members(context: Context, request: Request) -> None:
    """Handle `GET /cluster/members`: list all members and their roles."""
    submit(context, request, {"do": "members"})


def add(context: Context, request: Request) -> None:
    """Handle `POST /cluster/members`: add a member, initially as a learner."""
    fields = parse_json_object(request.body, {"id", "raft", "http", "vote", "replaces", "site"})
    submit(context, request, {"do": "add", **fields})


def remove(context: Context, request: Request) -> None:
    """Handle `DELETE /cluster/members/{id}`."""
    submit(context, request, {"do": "remove", "id": _member_id(request)})


def update(context: Context, request: Request) -> None:
    """Handle `PUT /cluster/members/{id}`: update a member's address."""
    node_id = _member_id(request)
    submit(context, request, {"do": "update", "id": node_id, **parse_json_object(request.body, {"raft", "http"})})


def promote(context: Context, request: Request) -> None:
    """Handle `POST /cluster/members/{id}/promote`: promote a learner to voter."""
    submit(context, request, {"do": "promote", "id": _member_id(request, PROMOTE)})


def transfer(context: Context, request: Request) -> None:
    """Handle `POST /cluster/leader`: transfer leadership to `to`, or to the best candidate."""
    submit(context, request, {"do": "transfer", **(parse_json_object(request.body, {"to"}) if request.body else {})})


def access(context: Context, request: Request) -> None:
    """Handle `GET /cluster/access`: list users, roles and tokens, without their secrets."""
    submit(context, request, {"do": "access"})


def change_access(context: Context, request: Request) -> None:
    """Handle `POST /cluster/access`: set or remove a user, a role or a token, or add or remove a password."""
    submit(context, request, {"do": "rules", **require_object(parse_json(request.body), ACCESS_FIELDS)})


def quotas(context: Context, request: Request) -> None:
    """Handle `GET /cluster/quotas`: list the live bytes, quotas and eviction policies."""
    submit_to_shard(context, request, {"do": "quotas"})


def set_quota(context: Context, request: Request) -> None:
    """Handle `POST /cluster/quotas`: set the quota of the cluster, or the quota or policy of a database."""
    submit_to_shard(context, request, {"do": "quota", **parse_json_object(request.body, {"db", "bytes", "policy"})})


def defragment(context: Context, request: Request) -> None:
    """Handle `POST /defrag`: defragment this node's store."""
    submit(context, request, {"do": "defrag"})


def submit_to_shard(context: Context, request: Request, command: dict[str, Any]) -> None:
    """Submit a request on the shard that the parameter `shard` names. A change requires that name."""
    params = Params(request.query, ("shard",))
    if not request.is_safe:
        require_shard_name(context, params)
    if not forward_if_named(context, request, params):
        submit(context, request, command, ("shard",))


def submit(context: Context, request: Request, command: dict[str, Any], params: tuple[str, ...] = ()) -> None:
    """Respond with the result of an administrative request. `params` are the allowed query parameters."""
    Params(request.query, params)

    def deliver(status: int, result: dict[str, Any]) -> None:
        if status == Status.OK:
            request.respond_json(200, result)
        else:
            request.fail(error_from_status(status, str(result.get("error", "")).encode()))

    context.service.admin(request.caller, command, deliver)


def _member_id(request: Request, suffix: bytes = b"") -> str:
    try:
        node_id = percent_decode(request.path[len(PREFIX) : len(request.path) - len(suffix)]).decode()
    except ValueError:
        invalid(f"invalid member ID in {excerpt(request.path)}")
    if not node_id or "/" in node_id:
        raise HttpError(404, "NOT_FOUND", "route not found; GET / lists all routes")
    return node_id
