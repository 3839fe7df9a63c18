from typing import final

from fastkv._core.redis.staging.changes import Changes
from fastkv._core.state.keyspace import Keyspace

@final
class PartialStrings:
    def __init__(self, changes: Changes, table: Keyspace) -> None: ...
