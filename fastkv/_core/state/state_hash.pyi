from collections.abc import Iterable

from fastkv._core.state.auth_state import AuthState
from fastkv._core.state.delete_revisions import DeleteRevisions
from fastkv._core.state.idempotency import IdempotencyKeys
from fastkv._core.state.leases import Leases
from fastkv._core.state.sessions import Sessions

FIRST_IDEMPOTENCY_KEY: bytes

class HashPoints:
    def to_list(self) -> list[tuple[int, int]]: ...

def load_system_state(
    records: Iterable[tuple[bytes, bytes]],
) -> tuple[Sessions, IdempotencyKeys, Leases, AuthState, DeleteRevisions]: ...
def hash_of(items: Iterable[tuple[bytes, bytes]], system_records: Iterable[tuple[bytes, bytes]] = ()) -> int: ...
