"""Brings an empty store to revision 1, because etcd's clients read revision 0 as "none"."""

import asyncio
from functools import partial

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Call, Endpoint
from fastkv._core.state.apply import Table
from fastkv.api.etcd.schema import METHODS
from fastkv.service.requests.key_value import KeyValueService
from fastkv.service.requests.results import Failure, WriteResult

RETRY_S = 0.1
MAX_HELD_MESSAGES = 4096
MAX_HELD_BYTES = 32 << 20


class FirstRevision:
    """Proposes the first revision, and holds the messages of all calls except health checks until it is applied."""

    def __init__(self, kv: KeyValueService, table: Table, endpoint: Endpoint) -> None:
        self._kv, self._table, self._endpoint = kv, table, endpoint
        self._held: list[tuple[Call, bytes | None]] = []
        """In order of arrival. None stands for the end of a call's messages."""
        self._held_bytes = 0
        self._stopped = False

    def start(self) -> None:
        """Advance the revision if it is 0, retrying until that succeeds."""
        if self._stopped:
            return
        if self._table.revision:
            self._release()
        else:
            self._endpoint.hold = self._hold
            self._kv.advance_revision(0, self._on_advanced)

    def stop(self) -> None:
        """Stop retrying, and fail the calls that are held."""
        self._stopped = True
        self._fail(Status.SHUTTING_DOWN)

    def _on_advanced(self, result: WriteResult | Failure) -> None:
        if isinstance(result, Failure):
            self._on_confirmed(result)
        else:       # a follower can receive the result before it applies the entry
            self._kv.confirm(self._on_confirmed)

    def _on_confirmed(self, failure: Failure | None) -> None:
        if failure is None or self._table.revision:
            self.start()
            return
        # The held calls were not executed, whatever became of the proposal.
        self._fail(Status.NO_LEADER if failure.status in (Status.OUTCOME_UNKNOWN, Status.TIMEOUT) else failure.status)
        asyncio.get_running_loop().call_later(RETRY_S, self.start)

    def _hold(self, call: Call, message: bytes) -> bool:
        """Return whether a message must not be dispatched now."""
        if call.handler is self._endpoint.handlers[METHODS["Health/Check"].path.encode()]:
            return False
        if self._stopped:
            call.fail(Status.SHUTTING_DOWN)
        elif len(self._held) >= MAX_HELD_MESSAGES or self._held_bytes >= MAX_HELD_BYTES:
            call.fail(Status.OVERLOADED)
        else:
            self._held.append((call, message))
            self._held_bytes += len(message)
            if call.handler.streams_requests:
                call.on_half_close = partial(self._hold_half_close, call)
        return True

    def _hold_half_close(self, call: Call) -> None:
        self._held.append((call, None))

    def _take(self) -> list[tuple[Call, bytes | None]]:
        held, self._held, self._held_bytes = self._held, [], 0
        return held

    def _release(self) -> None:
        self._endpoint.hold = None
        held = self._take()
        for call, _ in held:
            call.on_half_close = None
        for call, message in held:
            if message is not None:
                call.receive(message)
            elif (on_half_close := call.on_half_close) is not None:
                call.on_half_close = None
                on_half_close()

    def _fail(self, status: int) -> None:
        for call, _ in self._take():
            call.fail(status)
