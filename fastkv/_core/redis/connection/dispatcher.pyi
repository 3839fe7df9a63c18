from typing import Any

from fastkv._core.frontend.base_connection import BaseConnection
from fastkv._core.redis.connection.client_state import ClientState
from fastkv._core.redis.connection.multi_queue import MultiQueue

MAX_PAUSES: int
NO_OWNER: bytes

def moved_slot(reply: bytes, default: int) -> int: ...

class Dispatcher(BaseConnection):
    session: Any
    state: ClientState
    queue: MultiQueue
    blocked: Any
    route: Any
    def take_ticket(self, commands: list[list[bytes]]) -> tuple[int, int] | None: ...
    def resubmit(self, arguments: list[bytes], is_muted: bool) -> None: ...
