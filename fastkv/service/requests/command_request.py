"""A request for the Redis engine, and its result."""

from typing import NamedTuple

from fastkv._core.frontend.replies import Sink
from fastkv._core.redis.encoding.requests import ClientFlag, CommandBatch, Watches

NO_SLOT = -1
MANY_SLOTS = -2
"""As in `_core/state/shards/slots.pxd`."""


class CommandRequest(NamedTuple):
    """One command or, if `watches` is not None, a transaction. A command is its name followed by its arguments."""

    commands: list[list[bytes]]
    db: int = 0
    protocol: int = 2
    watches: Watches | None = None
    """The keys that must not have changed."""
    label: bytes | None = None
    """Names the client in the slow log."""
    tracking: tuple[int, int] = (0, 0)
    """The client ID and the `ClientFlag`s for its footprint."""
    no_touch: bool = False
    """Whether its reads do not count for LRU eviction."""
    ticket: tuple[int, int] | None = None
    """The holder and the ticket under which the cluster keeps what it pops. Needs protocol version 12."""
    slot: int = NO_SLOT
    """The slot of its keys, which selects the shard."""
    scope: int = 0
    """SPANS_SHARDS or ASSUMES_ONE_CLUSTER, unless it is only for this cluster."""

    def add_to(self, batch: CommandBatch, sink: Sink, request_id: int) -> None:
        """Append the request to a batch."""
        client_id, tracking_flags = self.tracking
        flags = ClientFlag.NO_TOUCH * self.no_touch | self.scope
        batch.add(
            sink, request_id, self.commands, db=self.db, protocol=self.protocol, flags=flags | tracking_flags,
            client_id=client_id, label=self.label, watches=self.watches, ticket=self.ticket,
        )  # fmt: skip


class CommandReply(NamedTuple):
    """The engine's reply in RESP: an error unless `status` is OK, and an encoded list for a transaction."""

    status: int
    payload: bytes
