"""The routes for diagnosis, which pass their parameters on to `service.diagnostics.reports`."""

from typing import Any

from fastkv.api.http.admin.members import submit, submit_to_shard
from fastkv.api.http.body_parser import parse_json_object
from fastkv.api.http.params import Params
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import set_bytes
from fastkv.api.http.shards.forwarding import forward_if_named
from fastkv.service.diagnostics import live_settings

PARAMS: dict[str, tuple[str, ...]] = {
    "usage": ("db", "prefix", "start", "end", "limit"),
    "hotkeys": ("seconds", "limit"),
    "slowlog": ("limit",),
    "clients": ("limit",),
    "settings": (),
}
"""The parameters of `GET /cluster/NAME`, besides `shard`."""
KEY_PARAMS = ("prefix", "start", "end")


def report(context: Context, request: Request) -> None:
    """Handle a GET of one of the reports in PARAMS."""
    action = request.path.rpartition(b"/")[2].decode()
    allowed = (*PARAMS[action], "shard")
    params = Params(request.query, allowed)
    request.has_waited = action == "hotkeys"
    if forward_if_named(context, request, params):
        return
    command: dict[str, Any] = {"do": action}
    for name in filter(params.text, PARAMS[action]):
        if name in KEY_PARAMS:
            set_bytes(command, name, params.text(name))
        else:
            command[name] = params.integer(name, 0, low=0, high=1 << 31)
    submit(context, request, command, allowed)


def configure(context: Context, request: Request) -> None:
    """Handle `POST /cluster/settings`: change settings on all reachable nodes, until they restart."""
    settings = parse_json_object(request.body, set(live_settings.NAMES))
    submit_to_shard(context, request, {"do": "configure", "settings": settings})
