"""Bounds on what one Redis command or connection can make a node allocate. docs/limits.md lists them."""

from collections.abc import Mapping, Sequence
from typing import Any

from fastkv._core.limits import Limit, RequestLimits, maximum_of, refusal
from fastkv.api.redis.replies import CommandError, Reply, SimpleString

ELEMENT_BYTES = 16
"""The overhead counted for each element of a reply, in addition to its text."""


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


def check_held(limits: RequestLimits, nbytes: int, what: str, remedy: str) -> None:
    """Raise CommandError if one kind of a connection's state would need more memory than a request may."""
    if nbytes > limits.memory_bytes:
        raise CommandError(
            f"ERR the {what} of this connection would need at least {nbytes:,} bytes of memory, and the limit is "
            f"{limits.memory_bytes:,} (limits.request_memory_bytes); {remedy}, or raise the setting on every node"
        )
