from enum import IntEnum
from typing import final

class MessageRoute(IntEnum):
    NO_MESSAGES = 0
    BY_LINKS = 1
    BY_LOG = 2

class FastPath(IntEnum):
    OFF = 0
    QUEUEING = 1
    COMMANDS = 2
    TRANSACTIONS = 3

@final
class ClientState:
    fast_path: FastPath
    route: MessageRoute
    wrote: bool
    stale: bool
    used_db: bool
    db_unknown: bool
    is_for_one_shard: bool
    replies_off: bool
    skip_next_reply: bool
    checked: frozenset[bytes] | None
    last_command: bytes
    label: bytes
    publish_after: int
    protocol: int
    no_touch: bool
    @property
    def db(self) -> int: ...
    def reset(self, *, stale: bool) -> None: ...
    def select(self, db: int) -> None: ...
    def set_tracking(self, tracker_id: int, flags: int) -> None: ...
