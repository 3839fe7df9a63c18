from typing import final

from fastkv._core.state.keyspace import Keyspace
from fastkv._core.state.store.store_lookup import Span

@final
class RangeWalk:
    def __init__(self, keys: Keyspace, span: Span) -> None: ...
