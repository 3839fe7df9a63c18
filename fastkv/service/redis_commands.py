"""`RedisCommands`: submits requests to the Redis engine (`_core/redis/`).

Each method calls `done` exactly once, with the engine's reply or a `Failure`, and may do so before it returns. The
failures are those of `key_value.py`, and PRECONDITION_FAILED if a watched key has changed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from fastkv._core.codes import EFFECTS_MIN_VERSION
from fastkv._core.frontend.replies import CallbackSink, status_message
from fastkv._core.redis.requests import ClientFlag, CommandBatch
from fastkv.config import Limits
from fastkv.node import Node
from fastkv.service.command_request import ENCODED_REPLY, CommandReply, CommandRequest
from fastkv.service.encoded import Deliver
from fastkv.service.key_value import KeyValueService
from fastkv.service.optimistic_commands import OptimisticCommands
from fastkv.service.principal import Caller
from fastkv.service.results import Failure

if TYPE_CHECKING:
    from fastkv._core.redis.commands.scripting import Scripts

Done = Callable[[CommandReply | Failure], None]


class BlockingRequest(Protocol):
    """A command that may wait on the leader."""

    @property
    def is_blocked(self) -> bool:
        """Whether the leader has found nothing to reply yet."""

    @property
    def arguments(self) -> list[bytes]:
        """The command as it would be executed next, also after a failure. The leader rewrites it when it blocks."""

    def cancel(self) -> None:
        """Stop waiting. The command then gets its reply, or fails with TIMEOUT if it was not executed."""


class RedisCommands:
    """The Redis engine of a node."""

    def __init__(
        self, node: Node, kv: KeyValueService, limits: Limits, sink_of: Callable[[Caller], CallbackSink]
    ) -> None:
        self._node = node
        self._sink_of = sink_of
        self.pop_recovery = node.pop_recovery
        self._optimistic = OptimisticCommands(node, kv, limits.request_timeout_ms / 1000)

    @property
    def scripts(self) -> Scripts:
        """This node's script cache."""
        return self._node.commands.engine.scripts

    def connect_pubsub(
        self,
        on_message: Callable[[bytes, bytes], object],
        count_subscribers: Callable[[bytes], int],
        has_subscribers: Callable[[], bool],
    ) -> None:
        """Pass the messages that scripts publish to `on_message`. PUBLISH in a script returns `count_subscribers`.

        A follower that polls the commit index for its watches also does so while `has_subscribers`.
        """
        self._node.commands.has_subscribers = has_subscribers
        self._node.commands.on_message = on_message
        self._node.commands.engine.count_subscribers = count_subscribers

    def read(self, caller: Caller, request: CommandRequest, done: Done, *, stale: bool = False) -> None:
        """Execute a request that does not write, after a read round or, with `stale`, on this node's current state."""
        ingress = self._node.commands.ingress
        batch = CommandBatch() if stale else ingress.open_reads()
        if batch is None:
            done(_refused(ingress.refusal(False)))
            return
        sink = self._sink_of(caller)
        request.add_to(batch, sink, sink.expect(_deliver(done)))
        if stale:
            ingress.serve_stale(batch)

    def write(self, caller: Caller, request: CommandRequest, done: Done) -> None:
        """Execute a request that may write."""
        ingress, sink = self._node.commands.ingress, self._sink_of(caller)
        if self._node.ingress.protocol_version < EFFECTS_MIN_VERSION:
            self._optimistic.submit(sink, sink.expect(_deliver(done)), request)
        elif (batch := ingress.open_writes()) is not None:
            request.add_to(batch, sink, sink.expect(_deliver(done)))
        else:
            done(_refused(ingress.refusal(True)))

    def block(self, caller: Caller, request: CommandRequest, done: Done) -> BlockingRequest:
        """Execute a command that may block. It fails with TIMEOUT when its own timeout ends.

        The cluster must have reached EFFECTS_MIN_VERSION.
        """
        batch, sink = CommandBatch(), self._sink_of(caller)
        request.add_to(batch, sink, sink.expect(_deliver(done)), ClientFlag.MAY_BLOCK)
        return self._node.commands.submit_blocking(batch)


def _refused(status: int) -> Failure:
    return Failure(status, status_message(status))


def _deliver(done: Done) -> Deliver:
    def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
        done(CommandReply(status, payload) if flags & ENCODED_REPLY else Failure(status, payload))

    return deliver
