from collections.abc import Iterable

from fastkv._core.state.auth_state import Rules
from fastkv._core.state.delete_revisions import Deletions
from fastkv._core.state.idempotency import IdempotencyKeys
from fastkv._core.state.leases import Leases
from fastkv._core.state.sessions import Sessions

FIRST_OF_KEYS: bytes

class HashPoints:
    def listed(self) -> list[tuple[int, int]]: ...

def load_sessions(
    records: Iterable[tuple[bytes, bytes]],
) -> tuple[Sessions, IdempotencyKeys, Leases, Rules, Deletions]: ...
def hash_of(items: Iterable[tuple[bytes, bytes]], sessions: Iterable[tuple[bytes, bytes]] = ()) -> int: ...
