"""Lists what a checkpoint has, without the values, so that `fastkv site rejoin` can compare two sites.

The first line is a JSON object: the node's `divergence` or null, and a digest of each part of the state that is not a
key, in `access` and `state`. `merges_access` tells whether the sites merge the former. Each further line describes a
key, in order: `DATABASE CREATE-REVISION MOD-REVISION HEX-KEY`.
"""

import hashlib
import json
from collections.abc import Callable
from itertools import batched

from fastkv._core.codes import PRIVATE_DB
from fastkv._core.internal_key import internal_key, split_key
from fastkv._core.log.command import prefix_end
from fastkv._core.redis.commands.functions import SOURCE_PREFIX
from fastkv._core.state import auth_state
from fastkv._core.state.capacity.quotas import CLUSTER, decode_quotas
from fastkv._core.state.shards.shard_state import RECORD_KEY, ShardState
from fastkv.kv.auth import AuthDocument
from fastkv.kv.auth_history import deployment_of
from fastkv.model.capabilities import Capabilities
from fastkv.rdb.lost_keys import Divergence
from fastkv.storage.lmdb.backup_stream import PinnedCheckpoint

LINES_PER_WRITE = 100
QUOTAS_KEY = internal_key(PRIVATE_DB, b"q")
"""See `_core/state/capacity/quotas.pyx`."""


def write_inventory(
    checkpoint: PinnedCheckpoint, write: Callable[[bytes], object], divergence: Divergence | None,
    capabilities: Capabilities,
) -> None:  # fmt: skip
    """Write the inventory. It runs on the thread of a backup stream."""
    shard = ShardState()
    shard.load([(RECORD_KEY, stored)] if (stored := checkpoint.system_record(RECORD_KEY)) else [])
    parts = _other_state(checkpoint)
    if shard.slots is not None:
        parts["the shard's slots"] = hex(shard.slots.record.own.slots)
    auth = auth_state.AuthState()
    auth.load([(auth_state.KEY, stored)] if (stored := checkpoint.system_record(auth_state.KEY)) else [])
    header = {
        "divergence": divergence and divergence._asdict(),
        "state": _digests(parts),
        "access": _digests(_access(auth.document)),
        "merges_access": capabilities.site_copies and bool(deployment_of(auth.document)),
    }
    write(json.dumps(header).encode() + b"\n")
    for records in batched(checkpoint.records(b"", internal_key(PRIVATE_DB, b"")), LINES_PER_WRITE, strict=False):
        lines = []
        for internal, record in records:
            db, key = split_key(internal)
            if shard.slots is None or shard.slots.serves(key):
                lines.append(f"{db} {record.create_revision} {record.mod_revision} {key.hex()}\n")
        write("".join(lines).encode())


def _digests(parts: dict[str, object]) -> dict[str, str]:
    return {name: hashlib.sha256(repr(part).encode()).hexdigest() for name, part in parts.items()}


def _access(document: bytes) -> dict[str, object]:
    """Return the users, roles and tokens, by the names that an operator knows."""
    access = AuthDocument.decode(document).with_explicit_channels()
    parts: dict[str, object] = {"the requirement to authenticate": access.is_required}
    parts |= {f"user {name!r}": user for name, user in access.users.items()}
    for name, role in access.roles.items():
        parts[f"role {name!r}"] = (role.reads, role.writes, sorted(role.rights), *role.commands)
    return parts | {f"token {name!r}": token for name, token in access.tokens.items()}


def _other_state(checkpoint: PinnedCheckpoint) -> dict[str, object]:
    """Return the quotas and function libraries in the same way."""
    parts: dict[str, object] = {}
    for _, record in checkpoint.records(QUOTAS_KEY, QUOTAS_KEY + b"\0"):
        for scope, quota in decode_quotas(record.value).items():
            parts["the cluster's quota" if scope == CLUSTER else f"the quota of database {scope}"] = quota
    for key, record in checkpoint.records(SOURCE_PREFIX, prefix_end(SOURCE_PREFIX)):
        parts[f"function library {key.removeprefix(SOURCE_PREFIX).decode()!r}"] = record.value
    return parts
