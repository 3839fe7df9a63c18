from enum import IntEnum
from typing import Any

from fastkv._core.frontend.base_connection import BaseConnection

class MessageRoute(IntEnum):
    NO_MESSAGES = 0
    BY_LINKS = 1
    BY_LOG = 2

class Mode(IntEnum):
    FAST_PATH = 0x01
    TRANSACTIONS = 0x02
    STALE_READS = 0x04
    KEEPS_POPS = 0x08

class Dispatcher(BaseConnection):
    label: bytes
    last_command: bytes
    session: Any
    route: MessageRoute
    wrote: bool
    used_db: bool
    blocked: Any
    no_touch: bool
    @property
    def queue_size(self) -> tuple[int, int]: ...
    @property
    def is_queueing(self) -> bool: ...
    def take_back(self, arguments: list[bytes], is_muted: bool) -> None: ...
    def set_tracking(self, tracker_id: int, flags: int) -> None: ...
