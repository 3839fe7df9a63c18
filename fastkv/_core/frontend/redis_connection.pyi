import asyncio
from collections.abc import Callable
from typing import Any, Protocol, final, type_check_only

from fastkv._core.frontend.base_connection import BaseConnection
from fastkv._core.frontend.command_ingress import CommandIngress
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.frontend.replies import Outbox

QUIET_S: float

@type_check_only
class Owner(Protocol):
    def connection_made(self, connection: RedisConnection) -> None: ...
    def connection_lost(self, connection: RedisConnection) -> None: ...
    def command(self, connection: RedisConnection, arguments: list[bytes], status: int = ...) -> bytes | None: ...
    def rejected(self, connection: RedisConnection, name: bytes) -> None: ...
    def input_closed(self, connection: RedisConnection) -> None: ...
    def encode_error(self, status: int, text: bytes) -> bytes: ...
    def protocol_error(self, connection: RedisConnection, text: str) -> bytes: ...

@final
class RedisConnection(BaseConnection, asyncio.BufferedProtocol):
    wrote: bool
    ran_script: bool
    published: bool
    keeps_pops: bool
    on_input: Callable[[], None] | None
    received_us: int
    used_db: bool
    client_id: int
    def __init__(
        self,
        outbox: Outbox,
        ingress: Ingress,
        owner: Owner,
        *,
        commands: CommandIngress,
        request_limit_bytes: int,
        output_limit_bytes: int,
        pipeline_limit_bytes: int = ...,
    ) -> None: ...
    @property
    def oversized_bytes(self) -> int: ...
    def feed(self, data: bytes) -> None: ...
    def configure(
        self,
        caller: Any,
        protocol: int,
        address: RateLimiter | None = None,
        *,
        fast_path: bool,
        stale: bool,
        unauthenticated: bool,
        db: int = 0,
    ) -> None: ...
    def finish_command(self, data: bytes, last: bool = ...) -> None: ...
    @property
    def next_command(self) -> bytes | None: ...
    def tick(self, timeout_ticks: int) -> None: ...
    def push(self, message: bytes) -> None: ...
    def finish(self, rejection: bytes | None = None) -> None: ...
    @property
    def finished(self) -> bool: ...
    def close(self) -> None: ...
    def abort(self) -> None: ...
