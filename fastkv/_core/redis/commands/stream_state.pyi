from typing import TypedDict, final, type_check_only

from fastkv._core.redis.workspace import Pages

@final
class Stream: ...

@final
class Consumer: ...

@final
class Pending: ...

@final
class Group: ...

@final
class References:
    def __init__(self, stream: Stream) -> None: ...

@type_check_only
class ConsumerDescription(TypedDict):
    name: bytes
    seen_ms: int
    active_ms: int

@type_check_only
class PendingDescription(TypedDict):
    id: bytes
    consumer: bytes
    delivered_ms: int
    deliveries: int

@type_check_only
class GroupDescription(TypedDict):
    name: bytes
    last_id: bytes
    entries_read: int | None
    consumers: list[ConsumerDescription]
    pending: list[PendingDescription]

@type_check_only
class StreamDescription(TypedDict):
    last_id: bytes
    max_deleted_id: bytes
    entries_added: int
    entries: list[tuple[bytes, list[bytes]]]
    groups: list[GroupDescription]

def read_entries(
    head: bytes, pages: Pages, start: int = 0, stop: int | None = None
) -> list[tuple[bytes, list[bytes]]]: ...
def describe_stream(head: bytes, pages: Pages, with_entries: bool = True) -> StreamDescription: ...
