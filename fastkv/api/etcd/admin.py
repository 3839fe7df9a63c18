"""Administrative requests on behalf of an etcd call."""

import asyncio
from collections.abc import Mapping
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Code
from fastkv.api.etcd import errors
from fastkv.api.etcd.errors import Error
from fastkv.api.etcd.retries import CallError, Requests, resolve


async def submit(requests: Requests, request: dict[str, Any]) -> tuple[int, dict[str, Any]]:
    """Return the status and the reply of a request; see `NodeService.admin`."""
    result = asyncio.get_running_loop().create_future()
    requests.context.service.admin(requests.caller, request, lambda *reply: resolve(result, reply))
    reply: tuple[int, dict[str, Any]] = await result
    return reply


def check(status: int, reply: Mapping[str, Any]) -> None:
    """Raise CallError unless a request has succeeded. A refusal keeps its reason."""
    if status in (Status.CHANGE_REFUSED, Status.UNSUPPORTED):
        raise refused(reply["error"])
    if status != Status.OK:
        raise CallError(errors.error_of(status, str(reply.get("error", "")).encode()))


def refused(reason: str) -> CallError:
    """Return the error for a change that fastkv does not allow, and for which etcd has no error."""
    return CallError(Error(Code.FAILED_PRECONDITION, f"fastkv: {reason}"))
