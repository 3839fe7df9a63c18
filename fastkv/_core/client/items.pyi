from typing import Generic, TypeVar, final

_Item = TypeVar("_Item")

FIELDS: tuple[str, ...]

@final
class ItemFactory(Generic[_Item]):
    """Creates items of one class, whose slots are `FIELDS`."""

    def __init__(self, item_class: type[_Item]) -> None: ...
    def from_record(self, key: bytes, record: bytes) -> _Item: ...
    def from_page(self, body: bytes, keys_only: bool = False) -> tuple[int, bytes, list[_Item]]: ...
