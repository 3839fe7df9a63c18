"""`RedisCommands`: submits requests to the Redis engine (`_core/redis/`).

Each method calls `done` exactly once, with the engine's reply or a `Failure`, and may do so before it returns. The
failures are those of `key_value.py`, and PRECONDITION_FAILED if a watched key has changed.
"""

from collections.abc import Callable

from fastkv._core.frontend.replies import CallbackSink, status_message
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.encoding.requests import ENCODED_REPLY, CommandBatch
from fastkv.service.access.principal import Caller
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.encoded import Deliver
from fastkv.service.requests.results import Failure

Done = Callable[[CommandReply | Failure], None]


class RedisCommands:
    """The Redis engine of a node."""

    def __init__(self, ingress: CommandIngress, sink_of: Callable[[Caller], CallbackSink]) -> None:
        self._ingress = ingress
        self._sink_of = sink_of

    def run_local(self, arguments: list[bytes], db: int) -> tuple[bytes, int]:
        """Execute a command that uses no key. Return its reply, and the database that is selected afterwards."""
        return self._ingress.reader.run_local(arguments, db)

    def read(self, caller: Caller, request: CommandRequest, done: Done, *, stale: bool = False) -> None:
        """Execute a request that does not write, after a read round or, with `stale`, on this node's current state."""
        ingress = self._ingress
        batch = CommandBatch() if stale else ingress.open_reads()
        if batch is None:
            done(_refused(ingress.refusal(False)))
            return
        self.add(batch, caller, request, done)
        if stale:
            ingress.serve_stale(batch)

    def write(self, caller: Caller, request: CommandRequest, done: Done) -> None:
        """Execute a request that may write."""
        if (batch := self._ingress.open_writes()) is not None:
            self.add(batch, caller, request, done)
        else:
            done(_refused(self._ingress.refusal(True)))

    def add(self, batch: CommandBatch, caller: Caller, request: CommandRequest, done: Done) -> None:
        """Add a request to an open batch, which may be one for another shard."""
        sink = self._sink_of(caller)
        request.add_to(batch, sink, sink.expect(_deliver(done)))


def _refused(status: int) -> Failure:
    return Failure(status, status_message(status))


def _deliver(done: Done) -> Deliver:
    def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
        done(CommandReply(status, payload) if flags & ENCODED_REPLY else Failure(status, payload))

    return deliver
