from typing import final

from fastkv._core.redis.json.text import Text

@final
class Fields:
    def __init__(self, text: Text, node: tuple[int, int, int]) -> None: ...
    def pop(self, text: Text, field: tuple[int, int, int]) -> tuple[int, int, int] | None: ...
