"""Validates and encodes arguments, decodes responses, and maps error statuses to exceptions."""

from collections.abc import Iterable
from dataclasses import replace
from datetime import timedelta

from fastkv.client.connection import Reply
from fastkv.client.results import ConsistencyName, Duration, Item, Number, Text
from fastkv.codec import MAX_KEY_BYTES, Consistency, FrameFlag, ItemFactory, Status
from fastkv.codec.record import encode_record
from fastkv.errors import (
    AnswerLost,
    Compacted,
    FastKVError,
    FutureRevision,
    InvalidKey,
    KeyTooLarge,
    PreconditionFailed,
    ProtocolError,
    error_for,
)
from fastkv.wire.client import (
    STALE_PREFIX_BYTES,
    Record,
    decode_record,
    decode_revision,
    decode_stale_prefix,
    decode_write_result,
)
from fastkv.wire.counter import decode_number

_CONSISTENCY: dict[str, Consistency] = {
    "linearizable": Consistency.LINEARIZABLE,
    "lease": Consistency.LEASE_READ,
    "stale": Consistency.STALE_READ,
}

ITEMS = ItemFactory(Item)
"""Builds items quickly from encoded records, for scans, batches and single reads."""


def text_bytes(text: Text, what: str) -> bytes:
    """Return bytes unchanged and encode text as UTF-8. Raises TypeError, naming `what`, for any other type."""
    if isinstance(text, str):
        return text.encode()
    if isinstance(text, bytes):
        return text
    raise TypeError(f"{what} must be str or bytes, not {type(text).__name__}")


def key_bytes(key: Text, *, bound: bool = False) -> bytes:
    """Encode a key. Raises KeyTooLarge if it is too long, and InvalidKey if it is empty and not a range bound."""
    encoded = text_bytes(key, "a key")
    if not encoded and not bound:
        raise InvalidKey("invalid key: a key must not be empty")
    if len(encoded) > MAX_KEY_BYTES:
        raise KeyTooLarge(f"key too large: a key may have at most {MAX_KEY_BYTES} bytes, got {len(encoded)}")
    return encoded


def check_keys(keys: Iterable[Text]) -> Iterable[Text]:
    """Return the keys for `get_many`. Raises TypeError for a single key, whose characters would be read as keys."""
    if isinstance(keys, (str, bytes)):
        raise TypeError("get_many takes a list of keys, not a single key: use get(key) or get_many([key])")
    return keys


def seconds(duration: Duration) -> float:
    """Return a duration in seconds."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def check_if_revision(if_revision: int | None) -> int | None:
    """Return `if_revision`. Raises ValueError if it is out of range."""
    if if_revision is not None and not 0 <= if_revision < 1 << 64:
        raise ValueError(f"if_revision must be a revision, or 0 for a key that must not exist, got {if_revision}")
    return if_revision


def past_revision(revision: int | None, name: str = "revision") -> int | None:
    """Return the revision for a historical read or a watch. Raises ValueError if it is out of range."""
    if revision is not None and not 0 <= revision < 1 << 64:
        raise ValueError(f"{name} must be a revision from 0 to 2**64 - 1, got {revision}")
    return revision


def consistency_code(name: ConsistencyName) -> Consistency:
    """Return the wire code of a consistency level. Raises ValueError for an unknown name."""
    try:
        return _CONSISTENCY[name]
    except KeyError:
        raise ValueError(f"consistency must be one of {', '.join(_CONSISTENCY)}, got {name!r}") from None


def revision_of(reply: Reply) -> int:
    """Return the revision in a write response. Raises ProtocolError if the response is malformed."""
    try:
        return decode_revision(reply.body)
    except ValueError as error:
        raise ProtocolError(f"invalid write response from the server: {error}") from None


def number_of(reply: Reply) -> Number:
    """Return the result of INCR or APPEND_VALUE. Raises ProtocolError if the response is malformed."""
    try:
        revision, answer = decode_write_result(reply.body)
        number = Number(decode_number(answer))
    except ValueError as error:
        raise ProtocolError(f"invalid write response from the server: {error}") from None
    number.revision = revision
    return number


def item_of(key: bytes, record: Record, *, with_value: bool = True) -> Item:
    """Convert a wire record to an `Item`."""
    item = ITEMS.from_record(key, encode_record(record))
    return item if with_value else replace(item, value=None)


def previous_item(key: bytes, reply: Reply) -> Item:
    """Return the previous item from a write response. Raises AnswerLost if the node did not keep it."""
    if reply.flags & FrameFlag.RESULT_DROPPED:
        raise AnswerLost(f"the write was applied at revision {revision_of(reply)}, but the previous value was lost")
    try:
        revision, record = decode_write_result(reply.body)
        item = item_of(key, decode_record(record)) if record else Item(key, None)
    except ValueError as error:
        raise ProtocolError(f"invalid write response from the server: {error}") from None
    return replace(item, replaced_at=revision)


def _decode_item(key: bytes, reply: Reply) -> Item:
    """Decode a GET response with status OK or KEY_NOT_FOUND. Raises ProtocolError if it is malformed."""
    body = reply.body
    try:
        if not reply.flags & FrameFlag.STALE:
            return ITEMS.from_record(key, body) if reply.status == Status.OK else Item(key, None)
        applied_index, age_ms = decode_stale_prefix(body)
        record = body[STALE_PREFIX_BYTES:]
        item = ITEMS.from_record(key, record) if reply.status == Status.OK else Item(key, None)
        return replace(item, applied_index=applied_index, age_ms=age_ms)
    except ValueError as error:
        raise ProtocolError(f"invalid record from the server: {error}") from None


def item_from_reply(key: bytes, reply: Reply) -> Item:
    """Return the item in a GET response, or raise the error for its status."""
    if reply.status not in (Status.OK, Status.KEY_NOT_FOUND):
        raise error_from_reply(reply)
    return _decode_item(key, reply)


def error_from_reply(reply: Reply) -> FastKVError:
    """Return the exception for a response whose status is neither OK nor KEY_NOT_FOUND."""
    if reply.status == Status.PRECONDITION_FAILED:
        revision = revision_of(reply)
        found = f"is at revision {revision}" if revision else "does not exist"
        return PreconditionFailed(f"the key {found}; nothing was changed", revision=revision)
    if reply.status == Status.COMPACTED:
        revision = revision_of(reply)
        return Compacted(f"the history up to revision {revision} has been compacted", revision=revision)
    if reply.status == Status.FUTURE_REVISION:
        revision = revision_of(reply)
        return FutureRevision(f"future revision: the cluster is only at revision {revision}", revision=revision)
    return error_for(reply.status, reply.body.decode(errors="replace"))
