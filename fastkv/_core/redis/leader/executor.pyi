from collections.abc import Callable
from typing import final

from fastkv._core.log.entry import EntryBatch
from fastkv._core.redis.engine import Engine
from fastkv._core.redis.leader.overlay import Overlay

@final
class Job:
    origin: int
    batch_id: int
    stamp: int
    cancelled: bool
    heard_at: int
    finished: bool
    has_blocked: bool
    keys: list[bytes] | None
    key_type: int
    def __init__(self, origin: int, batch_id: int, data: bytes, skip: int = 0, stamp: int = 0) -> None: ...
    @property
    def is_blocked(self) -> bool: ...
    @property
    def executed(self) -> int: ...

@final
class Executor:
    queued_bytes: int
    blocked_count: int
    group_readers: int
    request_count: int
    running: Job | None
    overlay: Overlay
    skips_log: bool
    unlogged: bytes | None
    dropped: list[Job]
    def __init__(self, engine: Engine, slice_bytes: int = ...) -> None: ...
    @property
    def has_jobs(self) -> bool: ...
    @property
    def has_obsolete_copies(self) -> bool: ...
    @property
    def field_deadline_ms(self) -> int: ...
    def submit(self, job: Job) -> None: ...
    def remove(self, predicate: Callable[[Job], bool]) -> list[Job]: ...
    def unblock(self, job: Job) -> None: ...
    def is_idle(self) -> bool: ...
    def wake_for_deleted_streams(self) -> None: ...
    def wake_moved(self) -> None: ...
    def run(self, now_ms: int, may_restart: bool = False) -> EntryBatch | None: ...
