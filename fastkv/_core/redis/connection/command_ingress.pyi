from collections.abc import Callable
from enum import IntEnum
from typing import final

from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.write_queue import WriteQueue
from fastkv._core.redis.connection.pop_tickets import PopTickets, Releaser
from fastkv._core.redis.encoding.requests import CommandBatch
from fastkv._core.redis.engine import Engine

class Pending(IntEnum):
    PENDING_WRITES = 1
    PENDING_READS = 2
    PENDING_COMMANDS = 4
    PENDING_BACKGROUND = 8

@final
class CommandIngress:
    ingress: Ingress
    engine: Engine
    reader: Engine
    queue: WriteQueue
    wakes: bool
    tickets: PopTickets
    releaser: Releaser
    has_lease: Callable[[], bool] | None
    def __init__(
        self,
        ingress: Ingress,
        engine: Engine,
        read_time: Callable[[], tuple[int, bool]],
        has_lease: Callable[[], bool] | None,
    ) -> None: ...
    def refusal(self, writes: bool) -> int: ...
    def expect_cold_writes(self, expects: bool) -> None: ...
    def has_tickets(self) -> bool: ...
    def open_writes(self) -> CommandBatch | None: ...
    def open_reads(self) -> CommandBatch | None: ...
    def serve_stale(self, batch: CommandBatch) -> None: ...
    @property
    def has_writes(self) -> bool: ...
    def pending(self) -> int: ...
    def begin_iteration(self) -> int: ...
    def resume_reads(self) -> None: ...
    def fail_paused_reads(self, status: int) -> None: ...
    def take_writes(self) -> CommandBatch: ...
    def refuse_open_writes(self, status: int) -> None: ...
