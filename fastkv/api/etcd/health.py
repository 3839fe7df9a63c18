"""gRPC's health service."""

import asyncio
from typing import Any

from fastkv._core.grpc.call import Call, Code, Handler
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.etcd.schema import pb

POLL_S = 0.5
"""How often the health is checked while a client watches it."""


class HealthWatchers:
    """Sends each watching call the node's status, at first and whenever it changes."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._sent: dict[Call, bytes] = {}
        self._is_polling = False

    def add(self, call: Call, request: Any) -> None:
        """Handle `Health/Watch`."""
        if request.service:
            call.send(pb.HealthCheckResponse(status=pb.ServingStatus.SERVICE_UNKNOWN).SerializeToString())
            return
        self._sent[call] = response = _response(self._context)
        call.on_close = lambda: self._sent.pop(call)
        call.send(response)
        if not self._is_polling:
            self._poll()

    def _poll(self) -> None:
        response = _response(self._context)
        for call, sent in list(self._sent.items()):
            if sent != response and not call.unsent_bytes():
                self._sent[call] = response
                call.send(response)
        self._is_polling = bool(self._sent)
        if self._is_polling:
            asyncio.get_running_loop().call_later(POLL_S, self._poll)


def _response(context: Context) -> bytes:
    status = pb.ServingStatus.SERVING if context.service.ready else pb.ServingStatus.NOT_SERVING
    encoded: bytes = pb.HealthCheckResponse(status=status).SerializeToString()
    return encoded


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""

    def check(call: Call, request: Any) -> None:
        if request.service:
            call.finish(Code.NOT_FOUND, "unknown service")
            return
        call.respond(_response(context))

    methods = {"Health/Check": check, "Health/Watch": HealthWatchers(context).add}
    return {name: PythonHandler(name, handle, is_public=True) for name, handle in methods.items()}
