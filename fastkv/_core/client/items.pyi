from typing import final

FIELDS: tuple[str, ...]

@final
class ItemFactory[Item]:
    """Creates items of one class, whose slots are `FIELDS`."""

    def __init__(self, item_class: type[Item]) -> None: ...
    def from_record(self, key: bytes, record: bytes) -> Item: ...
    def from_page(self, body: bytes, keys_only: bool = False) -> tuple[int, bytes, list[Item]]: ...
