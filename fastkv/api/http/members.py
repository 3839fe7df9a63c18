"""Admin handlers for `/cluster/members`, `/cluster/leader` and `/cluster/access`. Any node accepts these requests."""

from __future__ import annotations

from typing import Any

from fastkv._core.codes import Status
from fastkv.api.http.body_parser import json_object
from fastkv.api.http.params import Params, invalid, percent_decode, shown
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import HttpError, error_from_status

PREFIX = b"/cluster/members/"
PROMOTE = b"/promote"
CHANGES = {
    "set", "remove", "name", "roles", "password", "read", "write", "rights", "user", "sha256", "ends_ms", "note"
}  # fmt: skip


def members(context: Context, request: Request) -> None:
    """Handle `GET /cluster/members`: list all members and their roles."""
    _ask(context, request, {"do": "members"})


def add(context: Context, request: Request) -> None:
    """Handle `POST /cluster/members`: add a member, initially as a learner."""
    _ask(context, request, {"do": "add", **json_object(request.body, {"id", "raft", "http", "vote", "replaces"})})


def remove(context: Context, request: Request) -> None:
    """Handle `DELETE /cluster/members/{id}`."""
    _ask(context, request, {"do": "remove", "id": _member(request)})


def update(context: Context, request: Request) -> None:
    """Handle `PUT /cluster/members/{id}`: update a member's address."""
    _ask(context, request, {"do": "update", "id": _member(request), **json_object(request.body, {"raft", "http"})})


def promote(context: Context, request: Request) -> None:
    """Handle `POST /cluster/members/{id}/promote`: promote a learner to voter."""
    _ask(context, request, {"do": "promote", "id": _member(request, PROMOTE)})


def transfer(context: Context, request: Request) -> None:
    """Handle `POST /cluster/leader`: transfer leadership to `to`, or to the best candidate."""
    _ask(context, request, {"do": "transfer", **(json_object(request.body, {"to"}) if request.body else {})})


def access(context: Context, request: Request) -> None:
    """Handle `GET /cluster/access`: list users, roles and tokens, without their secrets."""
    _ask(context, request, {"do": "access"})


def change_access(context: Context, request: Request) -> None:
    """Handle `POST /cluster/access`: set or remove a user, a role or a token."""
    _ask(context, request, {"do": "rules", **json_object(request.body, CHANGES)})


def _ask(context: Context, request: Request, asked: dict[str, Any]) -> None:
    Params(request.query, ())

    def deliver(status: int, answer: dict[str, Any]) -> None:
        if status == Status.OK:
            request.respond_json(200, answer)
        else:
            request.fail(error_from_status(status, str(answer.get("error", "")).encode()))

    context.service.admin(request.caller, asked, deliver)


def _member(request: Request, behind: bytes = b"") -> str:
    try:
        node_id = percent_decode(request.path[len(PREFIX) : len(request.path) - len(behind)]).decode()
    except ValueError:
        invalid(f"{shown(request.path)} names no member")
    if not node_id or "/" in node_id:
        raise HttpError(404, "NOT_FOUND", "there is no such route; GET / lists them")
    return node_id
