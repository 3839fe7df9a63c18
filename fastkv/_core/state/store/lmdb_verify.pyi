from collections.abc import Iterator

from fastkv._core.buffer import WriteBuffer
from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.store.page_checksums import Owner, PageChecksums

PROBLEM_MESSAGES: dict[int, str]

class PageWalk:
    corruption_count: int
    used_count: int
    links: int
    def __init__(
        self,
        fd: int,
        page_bytes: int,
        pages: int,
        *,
        window_bytes: int = 0,
        recorded: PageChecksums | None = None,
        expected: PageChecksums | None = None,
    ) -> None: ...
    def walk(
        self,
        root: int,
        depth: int,
        *,
        numbers: bool = False,
        system: bool = False,
        content: bool = False,
        trie: bool = False,
        items: list[tuple[bytes, int, bytes]] | None = None,
        leased: WriteBuffer | None = None,
        usage: Usage | None = None,
        owner: Owner = ...,
    ) -> tuple[int, int, int, int, int]: ...
    def mark(self, page: int) -> bool: ...
    def is_used(self, page: int) -> bool: ...
    def corruptions(self) -> list[tuple[int, str]]: ...

def each_leased(packed: bytes) -> Iterator[tuple[bytes, int]]: ...
def child_digest(node_id: bytes, chunk: bytes) -> int: ...
