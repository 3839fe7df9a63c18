from collections.abc import Iterable
from typing import NamedTuple

from fastkv._core.state.auth_state import AuthState
from fastkv._core.state.capacity.key_counts import KeyCounts
from fastkv._core.state.changes.compaction import Compaction
from fastkv._core.state.changes.delete_revisions import DeleteRevisions
from fastkv._core.state.idempotency import IdempotencyKeys
from fastkv._core.state.leases import Leases
from fastkv._core.state.sessions import Sessions
from fastkv._core.state.shards.shard_state import ShardState

class SystemState(NamedTuple):
    sessions: Sessions
    idempotency_keys: IdempotencyKeys
    leases: Leases
    auth: AuthState
    deletions: DeleteRevisions
    key_counts: KeyCounts
    compaction: Compaction
    shard: ShardState

FIRST_IDEMPOTENCY_KEY: bytes
PART_OF_KIND: dict[bytes, str]

def load_system_state(records: Iterable[tuple[bytes, bytes]]) -> SystemState: ...
