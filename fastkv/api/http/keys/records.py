"""The JSON representation of a record, shared by every response that contains one."""

from typing import Any

from fastkv.api.http.request import ServerContext
from fastkv.api.http.responses import set_bytes, set_value
from fastkv.service.requests.results import TYPE_NAMES, Record


def record_json(key: bytes | None, record: Record, server: ServerContext, *, with_value: bool = True) -> dict[str, Any]:
    """Return the JSON fields of a key and its record. The key is omitted if it is None.

    A record that is not a string has its `type`. A collection has no value.
    """
    fields: dict[str, Any] = {}
    if key is not None:
        set_bytes(fields, "key", key)
    if record.type:
        fields["type"] = TYPE_NAMES[record.type]
    if with_value and record.has_value:
        set_value(fields, "value", record.value)
    fields["revision"] = record.mod_revision
    fields["version"] = record.version
    if record.lease_id or record.deadline_ms:
        fields.update(expiry_fields(record, server))
    return fields


def expiry_fields(record: Record, server: ServerContext) -> dict[str, float | int]:
    """Return `ttl`, the remaining seconds, for a key with its own TTL, or `lease` for a key attached to a lease."""
    if record.deadline_ms:
        return {"ttl": max(0, record.deadline_ms - server.cluster_ms) / 1000}
    return {"lease": record.lease_id} if record.lease_id else {}
