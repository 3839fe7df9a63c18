from typing import final

from fastkv._core.redis.errors import Abort
from fastkv._core.redis.staging.workspace import Pages

class CorruptCollection(Abort): ...

@final
class PageStore:
    def __init__(self, pages: Pages, max_items: int = ...) -> None: ...

@final
class Node: ...
