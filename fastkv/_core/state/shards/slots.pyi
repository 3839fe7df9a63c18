from typing import final

from fastkv.model.shard_map import ShardRecord

ALL_SLOTS: int

def moved_message(slot: int) -> bytes: ...

@final
class Slots:
    record: ShardRecord
    version: int
    revision: int
    hash_before: int
    is_standby: bool
    is_restored: bool
    is_released: bool
    is_partial: bool
    def __init__(
        self, record: ShardRecord, version: int = 0, revision: int = 0, hash_before: int = 0, *,
        is_standby: bool = False, is_restored: bool = False,
    ) -> None: ...
    def serves(self, key: bytes) -> bool: ...
    def status(self, slot: int) -> int: ...
    def filter_items(self, items: bytes) -> tuple[bytes, int]: ...
