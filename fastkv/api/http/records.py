"""The JSON representation of a record, shared by every response that contains one."""

from __future__ import annotations

from typing import Any

from fastkv.api.http.request import ServerContext
from fastkv.api.http.responses import set_bytes
from fastkv.wire.client import Record
from fastkv.wire.transactions import TTL_FLAG


def record_json(key: bytes | None, record: Record, server: ServerContext, *, with_value: bool = True) -> dict[str, Any]:
    """Return the JSON fields of a key and its record. The key is omitted if it is None."""
    fields: dict[str, Any] = {}
    if key is not None:
        set_bytes(fields, "key", key)
    if with_value:
        set_bytes(fields, "value", record.value)
    fields["revision"] = record.mod_revision
    fields["version"] = record.version
    if record.lease:
        fields.update(expiry_fields(record.lease, server))
    return fields


def expiry_fields(lease: int, server: ServerContext) -> dict[str, float | int]:
    """Return `ttl`, the remaining seconds, for a key with its own TTL, or `lease` for a key attached to a lease."""
    if lease & TTL_FLAG:
        return {"ttl": max(0, (lease ^ TTL_FLAG) - server.cluster_ms) / 1000}
    return {"lease": lease}
