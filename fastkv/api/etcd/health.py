"""gRPC's health service."""

from __future__ import annotations

from typing import Any

from fastkv._core.grpc.call import Call, Code, Handler
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.etcd.schema import pb


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""

    def check(call: Call, request: Any) -> None:
        if request.service:
            call.finish(Code.NOT_FOUND, "unknown service")
            return
        status = pb.ServingStatus.SERVING if context.service.ready else pb.ServingStatus.NOT_SERVING
        call.respond(pb.HealthCheckResponse(status=status).SerializeToString())

    return {"Health/Check": PythonHandler("Health/Check", check, is_public=True)}
