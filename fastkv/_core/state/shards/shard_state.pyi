from collections.abc import Iterable
from typing import final

from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.shards.slots import Slots

ALL_SLOTS: int
RECORD_KEY: bytes
POSITION_KEY: bytes

@final
class ShardState:
    slots: Slots | None
    position: int
    digest: int
    def records(self) -> list[tuple[bytes, bytes]]: ...
    def take_changes(self) -> list[tuple[bytes, bytes | None]]: ...
    def load(self, pairs: Iterable[tuple[bytes, bytes]]) -> None: ...

def copy_entries(batch: EntryBatch, first_index: int) -> EntryBatch: ...
