from collections.abc import Callable
from typing import Any, final

from fastkv._core.frontend.replies import Outbox, Sink
from fastkv._core.log.entry import EntryBatch
from fastkv._core.redis.encoding.requests import CommandBatch

@final
class ReplyCollector(Sink):
    on_complete: Callable[[], object] | None
    failure: int
    def __init__(self, outbox: Outbox, caller: Any, limit_bytes: int, writes: bool) -> None: ...
    def adopt(self, batch: CommandBatch, data: bytes, holder: int, may_block: bool, done: int) -> set[bytes]: ...
    def take(self) -> bytes: ...

def deliver_replies(batch: CommandBatch, replies: bytes) -> int: ...
def find_outcomes(entries: EntryBatch, origin: int, batch_id: int) -> list[bytes]: ...
