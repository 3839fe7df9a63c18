from collections.abc import Iterable
from typing import Protocol, Self

from fastkv._core.log.entry import EntryBatch

class _Segment(Protocol):
    """The part of `fastkv.model.raft_log_types.Segment` that `fill` needs."""

    first_index: int
    batch: EntryBatch
    def slice(self, first: int, last: int) -> Self: ...

def encode_append(
    term: int,
    prev_index: int,
    prev_term: int,
    commit: int,
    low_water: int,
    context: int,
    batches: list[tuple[int, EntryBatch]],
) -> bytes: ...
def parse_append(body: bytes) -> tuple[int, int, int, int, int, int, list[tuple[int, EntryBatch]]]: ...
def fill[S: _Segment](segments: Iterable[S], first_index: int, max_bytes: int, max_entries: int) -> list[S]: ...
