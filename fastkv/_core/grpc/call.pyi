from collections.abc import Callable
from enum import IntEnum
from typing import Any

from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.frontend.replies import Outbox, Sink
from fastkv._core.frontend.request_metrics import RequestStats

class Code(IntEnum):
    GRPC_OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    GRPC_PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    GRPC_UNAUTHENTICATED = 16

class Endpoint:
    ingress: Ingress
    outbox: Outbox
    stats: RequestStats
    handlers: dict[bytes, Handler]
    error_of: Callable[[int, bytes], tuple[int, str]]
    cluster_id: int
    member_id: int
    term: int
    has_leader: bool
    answered_revision: int
    hold: Callable[[Call, bytes], bool] | None
    message_limit_bytes: int
    buffered_bytes: int
    received_bytes: int
    sent_bytes: int
    def __init__(
        self,
        ingress: Ingress,
        outbox: Outbox,
        error_of: Callable[[int, bytes], tuple[int, str]],
        *,
        message_limit_bytes: int,
    ) -> None: ...
    def wake(self) -> None: ...

class Handler:
    number: int
    streams_requests: bool
    streams_responses: bool
    is_public: bool
    is_timed: bool
    has_key: bool

class Call(Sink):
    endpoint: Endpoint
    handler: Handler
    state: Any
    on_close: Callable[[], object] | None
    on_half_close: Callable[[], object] | None
    on_drained: Callable[[], object] | None
    requires_leader: bool
    has_waited: bool
    is_finished: bool
    def __init__(self, endpoint: Endpoint, handler: Handler) -> None: ...
    def admit(self, caller: Any, address: RateLimiter | None) -> bool: ...
    def receive(self, message: bytes) -> None: ...
    def send(self, message: bytes) -> None: ...
    def finish(self, code: int = ..., text: str = "") -> None: ...
    def respond(self, message: bytes) -> None: ...
    @property
    def sends_parts(self) -> bool: ...
    def begin_message(self, nbytes: int) -> None: ...
    def send_part(self, part: bytes) -> None: ...
    def fail(self, status: int, message: bytes = b"") -> None: ...
    def abandon(self) -> None: ...
    @property
    def congested(self) -> bool: ...
    @property
    def overflowing(self) -> bool: ...
    def write_message(self, message: bytes) -> int: ...
    def write_status(self, code: int, text: str) -> int: ...
    def unsent_bytes(self) -> int: ...
