"""Fixed bounds on what one Redis command or connection can make a node allocate. docs/limits.md lists them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from fastkv._core.limits import Limit, RequestLimits, maximum_of, refusal
from fastkv.api.redis.replies import CommandError, Reply, SimpleString

ELEMENT_BYTES = 16
"""The overhead counted for each element of a reply, in addition to its text."""
MAX_WATCHED_KEYS = 100_000
MAX_WATCHED_BYTES = 64 << 20
WATCHED_KEY_BYTES = 192
"""The memory for each, besides its name."""
MAX_CHANNELS_BYTES = 8 << 20
MAX_PATTERNS_BYTES = 256 << 10
"""Lower than for channels, because each pattern is tried on every message."""
MAX_PEER_CHANNELS_BYTES = 64 << 20
MAX_PEER_PATTERNS_BYTES = 1 << 20
"""The channels and the patterns of one other node whose subscribers this node counts."""
SUBSCRIPTION_BYTES = 64
"""The overhead counted for each subscription, in addition to its name."""
MAX_SUBSCRIPTIONS = MAX_CHANNELS_BYTES // SUBSCRIPTION_BYTES
MAX_NAME_BYTES = 1024
"""The maximum length of a client name or library name."""
MAX_SESSION_ARGUMENTS = 20_000
"""For a command that is implemented in Python, where each argument stalls the node for a few microseconds."""
MAX_LOOKUPS = 256
"""The maximum number of arguments of COMMAND INFO, COMMAND DOCS and CONFIG GET."""


class LimitExceeded(CommandError):
    """A reply would exceed its limit."""


class ReplyBudget:
    """Counts the size of a reply while it is built, before its values are copied."""

    def __init__(self, limits: RequestLimits) -> None:
        self._limit_bytes, self._nbytes = maximum_of(limits, Limit.REPLY_SIZE), 0

    def spend(self, nbytes: int, elements: int = 1) -> None:
        """Count elements with a total of `nbytes` of text. Raise LimitExceeded if that exceeds the limit."""
        self._nbytes += nbytes + elements * ELEMENT_BYTES
        if self._nbytes > self._limit_bytes:
            raise LimitExceeded(f"ERR {refusal(Limit.REPLY_SIZE, self._nbytes, self._limit_bytes).decode()}")

    def add(self, reply: Reply) -> None:
        """Count a reply with all its elements. Raise LimitExceeded if that exceeds the limit."""
        if isinstance(reply, (bytes, SimpleString)):
            self.spend(len(reply))
        elif isinstance(reply, CommandError):
            self.spend(len(str(reply)))
        elif isinstance(reply, (list, tuple)):
            self._add_all(reply)
        elif isinstance(reply, Mapping):
            self._add_all([*reply, *reply.values()])
        else:
            self.spend(0)

    def _add_all(self, elements: Sequence[Any]) -> None:
        nbytes = flat = 0
        for element in elements:
            if isinstance(element, bytes):      # inline, because there may be many
                nbytes += len(element)
                flat += 1
            else:
                self.add(element)
        self.spend(nbytes, flat + 1)


def check_lookups(arguments: Sequence[bytes]) -> None:
    """Raise Refused if there are too many names, each of which is expensive to look up."""
    if len(arguments) > MAX_LOOKUPS:
        raise CommandError(f"ERR too many names: {len(arguments)}; pass at most {MAX_LOOKUPS} at a time")
