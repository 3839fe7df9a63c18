from collections.abc import Callable

from fastkv._core.frontend.read_batch import ReadBatch
from fastkv._core.frontend.replies import Sink, Waiters
from fastkv._core.frontend.write_queue import WriteQueue
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.apply import Table

class WriteBatch: ...

class Ingress:
    table: Table
    queue: WriteQueue
    on_wake: Callable[[], None]
    wake_from_bytes: int
    protocol_version: int
    databases: int
    session_limit: int
    refuse_writes: int
    growth_limit_bytes: int
    refuse_reads: int
    postpone: Callable[[int], ReadBatch | None]
    separates_keep_alives: bool
    age_ms: int
    age_measured_ns: int
    clock: Callable[[], int]
    random_bits: Callable[[int], int]
    open_limit_bytes: int
    def __init__(
        self,
        table: Table,
        on_wake: Callable[[], None],
        *,
        value_limit_bytes: int,
        open_limit_bytes: int,
        queue_limit_bytes: int,
        clock: Callable[[], int],
        random_bits: Callable[[int], int],
        postpone: Callable[[int], ReadBatch | None],
    ) -> None: ...
    def submit_frame(self, sink: Sink, request_id: int, opcode: int, body: bytes, db: int = 0) -> None: ...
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
        db: int = 0,
        flags: int = 0,
    ) -> None: ...
    def get(self, sink: Sink, request_id: int, key: bytes, consistency: int, db: int = 0) -> None: ...
    def get_as_of(self, sink: Sink, request_id: int, key: bytes, revision: int, db: int = 0) -> None: ...
    def add_read_task(self, serve: Callable[[], None], fail: Callable[[int], None]) -> None: ...
    def request_wake(self) -> None: ...
    @property
    def reads_waiting(self) -> int: ...
    @property
    def writes_bytes(self) -> int: ...
    def take_writes(self) -> tuple[EntryBatch, Waiters] | None: ...
    def refuse_open_writes(self, status: int) -> None: ...
    def take_keep_alives(self) -> tuple[EntryBatch, Waiters] | None: ...
    def take_reads(self) -> ReadBatch | None: ...
    def take_unleased_reads(self) -> ReadBatch | None: ...
    def take_lease_reads(self) -> ReadBatch | None: ...
    def reset_wake(self) -> None: ...
