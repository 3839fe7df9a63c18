"""Redirects a request to the shard that has its key."""

from urllib.parse import quote_from_bytes

from fastkv.api.http.request import Request
from fastkv.api.http.responses import NO_STORE, RETRY_AFTER, HttpError
from fastkv.service.node_service import NodeService
from fastkv.wire.shards import moved_slot

_UNESCAPED = "!$%&'()*+,/:;=?@"


def redirect(service: NodeService, request: Request, error: HttpError) -> None:
    """Respond with 307, which keeps the method and the body."""
    slot = moved_slot(error.message)

    def respond(request: Request, _: object) -> None:
        status, headers = 503, RETRY_AFTER
        if (owner := service.shards.locate(slot)) is not None:
            scheme = "https" if request.connection.get_extra_info("ssl_object") else "http"
            target = quote_from_bytes(request.path + (b"?" + request.query if request.query else b""), _UNESCAPED)
            host = quote_from_bytes(owner.http.encode(), ":[]")
            status, headers = 307, f"Location: {scheme}://{host}{target}\r\n".encode() + NO_STORE
        request.respond(status, error.body(), headers=headers, code=error.code)

    if service.shards.locate(slot) is None:     # the leader has refused it, and this node lags
        service.kv.confirm(request.callback(respond))
    else:
        respond(request, None)
