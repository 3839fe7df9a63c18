"""System records: the replicated state other than keys, as the store holds it.

The first byte of a record's key is its kind, which selects the part of the state that owns it. Keys of exactly eight
bytes are the exception, so a new kind must not have such keys.

| Key | Part |
|---|---|
| `A` | the auth document |
| `C` | the compaction revision |
| `D` | delete revisions |
| `K` | key counts |
| `L` and a u64, `T` | a lease, the cluster time |
| `R`, `S` | a standby's position, the shard record |
| a big-endian u64 below 2^63 | a session |
| any other u64 | an idempotency key |

Each part has a `digest`, and the methods `load`, `records` and `take_changes`.
"""

from collections import namedtuple

from fastkv._core.state.auth_state import AuthState
from fastkv._core.state.capacity.key_counts import KeyCounts
from fastkv._core.state.changes.compaction import Compaction
from fastkv._core.state.changes.delete_revisions import DeleteRevisions
from fastkv._core.state.idempotency import IdempotencyKeys
from fastkv._core.state.leases import Leases
from fastkv._core.state.sessions import Sessions
from fastkv._core.state.shards.shard_state import ShardState

SystemState = namedtuple("SystemState", "sessions idempotency_keys leases auth deletions key_counts compaction shard")

FIRST_IDEMPOTENCY_KEY = bytes([0x80, 0, 0, 0, 0, 0, 0, 0])
PART_OF_KIND = {
    b"A": "auth", b"C": "compaction", b"D": "deletions", b"K": "key_counts", b"L": "leases", b"T": "leases",
    b"R": "shard", b"S": "shard",
}


cdef str part_of(bytes key):
    if len(key) == 8:
        return "sessions" if key < FIRST_IDEMPOTENCY_KEY else "idempotency_keys"
    if key[:1] not in PART_OF_KIND:
        raise ValueError(f"unknown kind of system record under key {key[:32]!r}")
    return PART_OF_KIND[key[:1]]


def load_system_state(records):
    """Return the SystemState of (key, record) pairs in any order. Raises ValueError for an invalid record."""
    state = SystemState(
        Sessions(), IdempotencyKeys(), Leases(), AuthState(), DeleteRevisions(), KeyCounts(), Compaction(),
        ShardState())
    by_part = {name: [] for name in SystemState._fields}
    for pair in records:
        name = part_of(pair[0])
        if name == "leases":        # there may be too many to collect
            state.leases.load((pair,))
        else:
            by_part[name].append(pair)
    for name, pairs in by_part.items():
        getattr(state, name).load(pairs)
    return state
