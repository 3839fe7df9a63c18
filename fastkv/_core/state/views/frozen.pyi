from typing import final

from fastkv._core.state.apply import Table
from fastkv._core.state.keyspace import Keyspace

@final
class FrozenKeyspace(Keyspace):
    def __init__(self, table: Table) -> None: ...
    def close(self) -> None: ...
