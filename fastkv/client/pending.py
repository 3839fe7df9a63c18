"""What a connection keeps of a request until its answer is there."""

from __future__ import annotations

import asyncio
from typing import Any


class PendingRequest:
    """A request that awaits its response."""

    __slots__ = ("began", "deadline", "frame", "future", "idempotent", "opcode", "sent")

    def __init__(
        self, opcode: int, frame: bytes, loop: asyncio.AbstractEventLoop, deadline: float, idempotent: bool
    ) -> None:
        self.opcode = opcode
        self.frame = frame
        self.future: asyncio.Future[Any] = loop.create_future()
        self.deadline = deadline
        self.idempotent = idempotent
        self.began = loop.time()
        self.sent = False

    def set_result(self, outcome: object) -> None:
        # An error is set as the result, because asyncio would log an unretrieved exception after a cancellation.
        if not self.future.done():
            self.future.set_result(outcome)
