"""etcd's Lease service. Its leases are those of fastkv, with TTLs in whole seconds that pause during outages."""

import asyncio
import math
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Call, Code, Handler
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.etcd.retries import CallError, Requests, Tasks, checked, has_status
from fastkv.api.etcd.schema import pb
from fastkv.api.memory_costs import REQUEST_BYTES, STRING_BYTES
from fastkv.service.requests.results import Leases, LeaseWithKeys
from fastkv.service.requests.slices import map_in_chunks
from fastkv.wire.requests import LONGEST_TTL_MS, GrantLease, KeepLeaseAlive, RevokeLease

MIN_TTL_S = 2
"""etcd's minimum with its default settings. As in etcd, it is at least 1.5 election timeouts."""
MAX_TTL_S = 9_000_000_000
RENEWALS_IN_FLIGHT = 128
"""Of one stream."""
MAX_QUEUED_PER_STREAM = 1 << 17
"""A client sends the keep-alives of all its leases in one burst."""
MAX_QUEUED_PER_NODE = 1 << 20


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""
    tasks = Tasks(context)
    unary = {
        "Lease/LeaseGrant": _grant,
        "Lease/LeaseRevoke": _revoke,
        "Lease/LeaseTimeToLive": _time_to_live,
        "Lease/LeaseLeases": _list,
    }
    keep_alive = PythonHandler("Lease/LeaseKeepAlive", KeepAliveService(context, tasks).receive)
    return {**tasks.handlers(dict(unary)), "Lease/LeaseKeepAlive": keep_alive}


def _seconds(ttl_ms: int) -> int:
    """Round up, because other APIs grant fractions of a second and 0 means that the lease is gone."""
    return -(-ttl_ms // 1000)


async def _grant(requests: Requests, message: Any) -> None:
    if message.TTL > MAX_TTL_S:
        raise CallError(errors.LEASE_TTL_TOO_LARGE)
    if message.ID < 0:
        text = f"fastkv: invalid lease ID {message.ID}; choose a positive ID, or 0 to have one assigned"
        raise CallError(errors.Error(Code.INVALID_ARGUMENT, text))
    election_s = requests.context.service.config.raft.election_timeout_ms / 1000
    ttl_s = min(max(message.TTL, MIN_TTL_S, math.ceil(1.5 * election_s)), LONGEST_TTL_MS // 1000)
    grant = GrantLease(ttl_s * 1000, lease_id=message.ID, is_pausable=True)
    result = checked(await requests.once(partial(requests.kv.write_lease, requests.caller, grant)))
    header = requests.context.header(result.revision)
    requests.call.respond(pb.LeaseGrantResponse(header=header, ID=result.number, TTL=ttl_s).SerializeToString())


async def _revoke(requests: Requests, message: Any) -> None:
    if message.ID <= 0:
        raise CallError(errors.LEASE_NOT_FOUND)
    result = checked(await requests.once(partial(requests.kv.write_lease, requests.caller, RevokeLease(message.ID))))
    requests.call.respond(pb.HeaderResponse(header=requests.context.header(result.revision)).SerializeToString())


async def _time_to_live(requests: Requests, message: Any) -> None:
    read = partial(requests.kv.lease, requests.caller, max(message.ID, 0), with_keys=message.keys)
    result = await requests.repeat(read)
    response = pb.LeaseTimeToLiveResponse(header=requests.context.header(), ID=message.ID, TTL=-1)
    if not has_status(result, Status.LEASE_NOT_FOUND):
        found: LeaseWithKeys = checked(result)
        response.TTL, response.grantedTTL = found.lease.left_ms // 1000, _seconds(found.lease.ttl_ms)
        response.keys.extend(found.keys)
    requests.call.respond(response.SerializeToString())


async def _list(requests: Requests, message: Any) -> None:
    found: Leases = checked(await requests.repeat(partial(requests.kv.leases, requests.caller)))
    head = pb.LeaseLeasesResponse(header=requests.context.header()).SerializeToString()

    def encode(positions: Sequence[int]) -> bytes:
        some = pb.LeaseLeasesResponse()
        for lease in found.at(positions):
            some.leases.add(ID=lease.lease_id)
        return bytes(some.SerializeToString())

    # Concatenated protobuf messages are one message with the repeated fields of all.
    map_in_chunks(range(found.count), encode, lambda chunks: _respond_in_parts(requests.call, [head, *chunks]))


def _respond_in_parts(call: Call, parts: list[bytes]) -> None:
    """Send one message, if possible without copying all of it in one step."""
    if not call.sends_parts:
        call.respond(b"".join(parts))
        return
    call.begin_message(sum(map(len, parts)))
    for part in parts:
        call.send_part(part)
    call.finish()


class KeepAliveService:
    """What the keep-alive streams of one node share."""

    def __init__(self, context: Context, tasks: Tasks) -> None:
        self._context = context
        self.tasks = tasks
        self.queued = 0

    def receive(self, call: Call, message: Any) -> None:
        """Handle one message of a stream."""
        if call.state is None:
            call.state = KeepAliveStream(self, Requests(self._context, call))
        call.state.add(message.ID)


class KeepAliveStream:
    """Renews the leases of one stream in batches, and answers in the order of the requests."""

    def __init__(self, service: KeepAliveService, requests: Requests) -> None:
        self._service = service
        self._requests = requests
        self._call = call = requests.call
        self._queue: deque[int] = deque()
        self._is_running = self._is_half_closed = False
        call.on_close, call.on_half_close = self._on_close, self._on_half_close

    @property
    def memory_bytes(self) -> int:
        """The memory of the stream and its queued renewals."""
        return 2 * REQUEST_BYTES + STRING_BYTES * len(self._queue)

    def add(self, lease_id: int) -> None:
        """Queue a renewal."""
        if len(self._queue) >= MAX_QUEUED_PER_STREAM or self._service.queued >= MAX_QUEUED_PER_NODE:
            self._call.fail(Status.OVERLOADED)
            return
        self._queue.append(lease_id)
        self._service.queued += 1
        if not self._is_running:
            self._is_running = True
            self._service.tasks.start(self._call, self._renew_queued)

    def _on_close(self) -> None:
        self._service.queued -= len(self._queue)
        self._queue.clear()

    def _on_half_close(self) -> None:
        self._is_half_closed = True
        if not self._is_running:
            self._call.finish()

    async def _renew_queued(self) -> None:
        while self._queue:
            batch = [self._queue.popleft() for _ in range(min(len(self._queue), RENEWALS_IN_FLIGHT))]
            self._service.queued -= len(batch)
            results = await asyncio.gather(*map(self._renew, batch))
            header = self._requests.context.header()
            for lease_id, result in zip(batch, results, strict=True):
                is_missing = result is None or has_status(result, Status.LEASE_NOT_FOUND)
                ttl_s = 0 if is_missing else _seconds(checked(result).number)
                self._call.send(pb.LeaseKeepAliveResponse(header=header, ID=lease_id, TTL=ttl_s).SerializeToString())
        self._is_running = False
        if self._is_half_closed:
            self._call.finish()

    async def _renew(self, lease_id: int) -> Any:
        if lease_id <= 0:
            return None
        requests, renewal = self._requests, KeepLeaseAlive(lease_id, is_pausable=True)
        return await requests.repeat(partial(requests.kv.write_lease, requests.caller, renewal))
