from collections.abc import Callable

from fastkv._core.door.read_batch import ReadBatch
from fastkv._core.door.replies import Sink, Waiters
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.apply import Table

class WriteBatch: ...

class Ingress:
    table: Table
    on_wake: Callable[[], None]
    wake_from_bytes: int
    protocol_version: int
    newest_version: int
    session_limit: int
    refuse_writes: int
    refuse_reads: int
    applied_index: int
    age_ms: int
    aged_ns: int
    clock: Callable[[], int] | None
    draw: Callable[[int], int] | None
    open_limit_bytes: int
    def __init__(
        self, table: Table, on_wake: Callable[[], None], *, value_limit_bytes: int, open_limit_bytes: int
    ) -> None: ...
    def take_frame(self, sink: Sink, request_id: int, opcode: int, body: bytes) -> None: ...
    def submit(
        self,
        sink: Sink,
        request_id: int,
        opcode: int,
        key: bytes,
        value: bytes = b"",
        *,
        compare: int | None = None,
        lease: int | None = None,
        session: tuple[int, int] | None = None,
    ) -> None: ...
    def ask(self, sink: Sink, request_id: int, key: bytes, consistency: int) -> None: ...
    def ask_as_of(self, sink: Sink, request_id: int, key: bytes, revision: int) -> None: ...
    def add_read_task(self, serve: Callable[[], None], fail: Callable[[int], None]) -> None: ...
    def request_wake(self) -> None: ...
    @property
    def reads_waiting(self) -> int: ...
    @property
    def writes_bytes(self) -> int: ...
    def take_writes(self) -> tuple[EntryBatch, Waiters] | None: ...
    def take_early_writes(self) -> tuple[EntryBatch, Waiters, int] | None: ...
    def take_reads(self) -> ReadBatch | None: ...
    def take_unleased_reads(self) -> ReadBatch | None: ...
    def take_lease_reads(self) -> ReadBatch | None: ...
    def asleep(self) -> None: ...
