"""Fixed bounds on what one Redis command or connection can make a node allocate. docs/redis.md lists them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv.api.redis.replies import CommandError, Reply, SimpleString

MAX_REPLY_BYTES = 64 << 20
ELEMENT_BYTES = 16
"""The overhead counted for each element of a reply, in addition to its text."""
MAX_QUEUED_COMMANDS = 250_000
MAX_QUEUED_ARGUMENTS = 1 << 20
MAX_WATCHED_KEYS = 100_000
MAX_WATCHED_BYTES = 64 << 20
MAX_CHANNELS_BYTES = 8 << 20
MAX_PATTERNS_BYTES = 256 << 10
"""Lower than for channels, because each pattern is compiled, and is tried on every message."""
MAX_PEER_CHANNELS_BYTES = 64 << 20
MAX_PEER_PATTERNS_BYTES = 1 << 20
"""The channels and the patterns of one other node whose subscribers this node counts."""
SUBSCRIPTION_BYTES = 64
"""The overhead counted for each subscription, in addition to its name."""
MAX_PATTERN_BYTES = 2048
MAX_LITERAL_PREFIX_BYTES = MAX_KEY_BYTES + len("__keyspace@254__:")
"""This much of a literal prefix does not count towards a pattern's length, so that a pattern can name any key."""
MAX_NAME_BYTES = 1024
"""The maximum length of a client name or library name."""
MAX_LOOKUPS = 256
"""The maximum number of arguments of COMMAND INFO, COMMAND DOCS and CONFIG GET."""


class LimitExceeded(CommandError):
    """A reply would exceed its limit."""


class ReplyBudget:
    """Counts the size of a reply while it is built, before its values are copied."""

    def __init__(self, limit_bytes: int = MAX_REPLY_BYTES) -> None:
        self._left_bytes = self._limit_bytes = limit_bytes

    def spend(self, nbytes: int, elements: int = 1) -> None:
        """Count elements with a total of `nbytes` of text. Raise LimitExceeded if that exceeds the limit."""
        self._left_bytes -= nbytes + elements * ELEMENT_BYTES
        if self._left_bytes < 0:
            raise LimitExceeded(f"ERR the reply would exceed {self._limit_bytes >> 20} MiB; request less at a time")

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
