from collections.abc import Iterable
from typing import final

type _Range = tuple[bytes, bytes] | tuple[bytes, bytes, int]

EVERY_DB: int
MAX_INLINE_RANGES: int

@final
class KeySet:
    @property
    def internal_ranges(self) -> list[tuple[bytes, bytes]]: ...
    @property
    def is_everything(self) -> bool: ...
    @property
    def has_keys(self) -> bool: ...
    @property
    def fits_inline(self) -> bool: ...
    def __init__(self, ranges: Iterable[_Range] = ()) -> None: ...
    def with_implied_channels(self) -> KeySet: ...
