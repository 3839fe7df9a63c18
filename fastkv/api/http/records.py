"""What the answers say of a key's record: the same members wherever a key is shown."""

from __future__ import annotations

from typing import Any

from fastkv.api.http.request import Surroundings
from fastkv.api.http.responses import set_bytes
from fastkv.wire.client import Record
from fastkv.wire.transactions import TTL_FLAG


def shown(key: bytes | None, record: Record, server: Surroundings, *, with_value: bool = True) -> dict[str, Any]:
    """A key and its record; the key is left out where it is None."""
    members: dict[str, Any] = {}
    if key is not None:
        set_bytes(members, "key", key)
    if with_value:
        set_bytes(members, "value", record.value)
    members["revision"] = record.mod_revision
    members["version"] = record.version
    if record.lease:
        members.update(ending_of(record.lease, server))
    return members


def ending_of(lease: int, server: Surroundings) -> dict[str, float | int]:
    """When a key ends: `ttl`, the seconds that are left of its own time, or the `lease` that it shares with others."""
    if lease & TTL_FLAG:
        return {"ttl": max(0, (lease ^ TTL_FLAG) - server.cluster_ms) / 1000}
    return {"lease": lease}
