"""Frame bodies of the client protocol, whose layouts docs/protocol.md specifies.

The server parses GET and the requests of `fastkv._core.operations` in compiled code, without this module. Clients
encode the latter with `fastkv.codec.encode_command`.

Reserved bits of a request must be 0, so that an older server rejects a request that uses them instead of misreading it.
Reserved bits of a response are ignored.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from fastkv.codec import Consistency, ScanFlag
from fastkv.codec.record import RECORD_HEADER
from fastkv.codec.record import Record as Record
from fastkv.codec.record import decode_record as decode_record
from fastkv.codec.record import encode_record as encode_record
from fastkv.version import PROTOCOL_VERSION as PROTOCOL_VERSION
from fastkv.wire.introduction import INTRODUCTION_MIN_VERSION, Introduction

MAGIC = b"fkv1"
ANSWER_LIMIT_BYTES = 1 << 30
"""The maximum size of a response: a scan page has at most 32 MiB plus one more value of at most 16 MiB.

The node's configured limits do not apply: they govern requests, and may have been larger when a value was stored.
"""
CLIENT_ROLE = 1
PEER_ROLE = 2
URGENT_PEER_ROLE = 3
"""A node's second connection to a peer, for frames that must not queue behind large ones."""
PEER_ROLES = frozenset({PEER_ROLE, URGENT_PEER_ROLE})
RESERVE_CLIENT_ID = "fastkv-admin"
"""The ID with which a client asks to be admitted beyond `limits.connections`."""
ROUTING_CLIENT_ID = "fastkv-routing"
"""The ID of a client that follows MOVED to other shards."""
PINNED_CLIENT_ID = "fastkv-pinned"
"""The ID of a client that stays with its endpoints."""
CONCURRENT_CHANGE = "users or roles were changed concurrently; nothing was done, so retry"
"""The `error` of an ADMIN request that may simply be sent again. Clients compare the text."""
IS_IDEMPOTENCY_KEY = 1 << 63
"""Set in a command's client ID if the command carries an idempotency key instead of a session."""
NODE_KEY_BITS = 0xFFFF_FFFF << 32
"""Set in a command's client ID if a node has made the idempotency key; see `_core/state/idempotency.pyx`."""
FIRST_VERSION = 1
"""Starts the range in every HELLO. Release 0.6 rejects a peer whose range lacks the version in its log, however old."""
CLIENT_VERSION = 1
"""The version that a client announces: the lowest that it needs, so that servers of every release accept it."""

_HELLO = struct.Struct("<4sHBB")
_HELLO_REPLY = struct.Struct("<HHII")
_LENGTH = struct.Struct("<H")
_DISK = struct.Struct("<Q")
_GET = struct.Struct("<BBH")
_SCAN = struct.Struct("<BBHHHII")
_SCAN_REPLY = struct.Struct("<QIHH")
_SCAN_ITEM = struct.Struct("<HHI")
_STALE = struct.Struct("<QII")
_REVISION = struct.Struct("<Q")
_LOG = struct.Struct("<QI")

STALE_PREFIX_BYTES = _STALE.size
"""The size of the prefix of a stale read's response; see `decode_stale_prefix`."""
LOG_ENTRIES = 20
"""The default number of entries for LOG."""
MAX_LOG_ENTRIES = 1000
"""The maximum number of entries for LOG."""


@dataclass(frozen=True, slots=True)
class Hello:
    """The first frame of a connection. A client may leave `cluster` empty to accept any cluster.

    The dialing side supports the versions from `oldest` to `version`. A node also sends the ID of its data directory
    (`disk`), its binary protocol `address` and the restore that created it (empty if none did).
    From version 12, its first connection has an `introduction`.
    """

    version: int
    role: int
    id: str
    cluster: str
    credentials: bytes = field(repr=False)
    disk: int = 0
    address: str = ""
    oldest: int = 1
    restored: str = ""
    introduction: Introduction | None = None


@dataclass(frozen=True, slots=True)
class HelloReply:
    """The response to HELLO. `leader_id` and `leader_address` are empty if the server knows of no leader.

    `version` is the negotiated version. `newest` is the server's newest version.
    `disk` is the ID of the server's data directory, or 0 in a response to a client.
    """

    version: int
    max_frame_bytes: int
    max_value_bytes: int
    node_id: str
    cluster: str
    leader_id: str
    leader_address: str
    disk: int = 0
    newest: int = 0


@dataclass(frozen=True, slots=True)
class ScanRequest:
    """A request for one page of the range [start, end). An empty `end` means no upper bound.

    `limit` and `limit_bytes` bound the page; 0 selects the server's default. `cursor` continues an earlier view.
    """

    start: bytes = b""
    end: bytes = b""
    limit: int = 0
    limit_bytes: int = 0
    reverse: bool = False
    keys_only: bool = False
    cursor: bytes = b""
    consistency: int = Consistency.LINEARIZABLE
    revision: int | None = None
    """The revision of a historical read, or None for the current state."""


@dataclass(frozen=True, slots=True)
class ScanPage:
    """A response to SCAN. An empty cursor marks the last page."""

    revision: int
    items: list[tuple[bytes, Record]]
    cursor: bytes


class _Reader:
    """Reads consecutive fields. Raises ValueError if the body is truncated."""

    def __init__(self, body: bytes, start: int = 0) -> None:
        self._body = body
        self._at = start

    def fields(self, layout: struct.Struct) -> tuple[int, ...]:
        return layout.unpack_from(self._body, self._pass(layout.size))

    def span(self, nbytes: int) -> bytes:
        start = self._pass(nbytes)
        return self._body[start : self._at]

    def _pass(self, nbytes: int) -> int:
        start, end = self._at, self._at + nbytes
        if end > len(self._body):
            raise ValueError(f"truncated body of {len(self._body)} bytes")
        self._at = end
        return start

    def string(self) -> bytes:
        return self.span(self.fields(_LENGTH)[0])

    def text(self) -> str:
        return self.string().decode()

    def finish(self) -> None:
        if self._at != len(self._body):
            raise ValueError(f"{len(self._body) - self._at} unexpected trailing bytes")


def _length(value: bytes) -> int:
    if len(value) > 0xFFFF:
        raise ValueError(f"string too long: the protocol allows at most 65535 bytes, got {len(value)}")
    return len(value)


def _string(value: bytes) -> bytes:
    return _LENGTH.pack(_length(value)) + value


def encode_hello_body(
    role: int,
    own_id: str,
    cluster: str,
    credentials: bytes = b"",
    *,
    disk: int = 0,
    address: str = "",
    restored: str = "",
    introduction: Introduction | None = None,
    version: int = CLIENT_VERSION,
) -> bytes:
    """Encode a HELLO body for a sender that supports versions up to `version`.

    Like the other encoders, this raises ValueError for a string of more than 65535 bytes.
    """
    header = _HELLO.pack(MAGIC, version, role, version - min(FIRST_VERSION, version))
    body = header + _string(own_id.encode()) + _string(cluster.encode()) + _string(credentials)
    if role in PEER_ROLES:
        body += _DISK.pack(disk) + _string(address.encode()) + _string(restored.encode())
        if version >= INTRODUCTION_MIN_VERSION:
            body += _string(b"" if introduction is None else introduction.encode())
    return body


def decode_hello(body: bytes) -> Hello:
    """Decode a HELLO body. Raises ValueError if it is invalid.

    If the sender supports no known version, or is a peer of the first one, only its versions and role are decoded.
    Fields appended by a later version are ignored.
    """
    if len(body) < _HELLO.size or body[:4] != MAGIC:
        raise ValueError("the magic bytes are missing")
    _, version, role, older = _HELLO.unpack_from(body)
    oldest = version - older
    if not version or oldest > PROTOCOL_VERSION or (role in PEER_ROLES and version == FIRST_VERSION):
        return Hello(version, role, "", "", b"", oldest=oldest)
    if oldest < 1:
        raise ValueError("reserved bits are set: versions begin with 1")
    reader = _Reader(body, _HELLO.size)
    hello = Hello(version, role, reader.text(), reader.text(), reader.string(), oldest=oldest)
    if role in PEER_ROLES:
        hello = replace(hello, disk=reader.fields(_DISK)[0], address=reader.text(), restored=reader.text())
        if version >= INTRODUCTION_MIN_VERSION and (introduction := reader.string()):
            hello = replace(hello, introduction=Introduction.decode(introduction))
    if version <= PROTOCOL_VERSION:
        reader.finish()
    return hello


def encode_hello_reply(reply: HelloReply) -> bytes:
    """Encode a HELLO response body."""
    header = _HELLO_REPLY.pack(reply.version, reply.newest, reply.max_frame_bytes, reply.max_value_bytes)
    texts = (reply.node_id, reply.cluster, reply.leader_id, reply.leader_address)
    body = header + b"".join(_string(text.encode()) for text in texts)
    return body + _DISK.pack(reply.disk) if reply.disk else body


def decode_hello_reply(body: bytes, role: int = CLIENT_ROLE) -> HelloReply:
    """Decode the response to a HELLO that was sent with `role`. Raises ValueError if it is invalid."""
    reader = _Reader(body)
    version, newest, max_frame_bytes, max_value_bytes = reader.fields(_HELLO_REPLY)
    reply = HelloReply(
        version, max_frame_bytes, max_value_bytes, reader.text(), reader.text(), reader.text(), reader.text(),
        newest=newest,
    )  # fmt: skip
    if role in PEER_ROLES:
        reply = replace(reply, disk=reader.fields(_DISK)[0])
    reader.finish()
    return reply


def encode_get(key: bytes, consistency: int = Consistency.LINEARIZABLE) -> bytes:
    """Encode a GET body."""
    return _GET.pack(consistency, 0, _length(key)) + key


def encode_get_as_of(key: bytes, revision: int) -> bytes:
    """Encode a GET body for a read at `revision`."""
    return _GET.pack(Consistency.LINEARIZABLE, ScanFlag.AS_OF, _length(key)) + key + _REVISION.pack(revision)


def decode_stale_prefix(body: bytes) -> tuple[int, int]:
    """Return (applied index, age in milliseconds) from a STALE response. Raises ValueError if it is truncated."""
    if len(body) < _STALE.size:
        raise ValueError(f"truncated stale-read response: expected at least {_STALE.size} bytes, got {len(body)}")
    applied_index, age_ms, _ = _STALE.unpack_from(body)
    return applied_index, age_ms


def decode_revision(body: bytes) -> int:
    """Decode a response that consists of a revision. Raises ValueError if it is invalid."""
    if len(body) != _REVISION.size:
        raise ValueError(f"invalid revision: expected 8 bytes, got {len(body)}")
    revision: int = _REVISION.unpack(body)[0]
    return revision


def decode_write_result(body: bytes) -> tuple[int, bytes]:
    """Split a response into its revision and the operation's result. Raises ValueError if it is truncated."""
    return decode_revision(body[: _REVISION.size]), body[_REVISION.size :]


def encode_append_argument(data: bytes) -> bytes:
    """Encode the argument of APPEND_VALUE. The receiving node fills the first 4 bytes with its value size limit."""
    return bytes(4) + data


def appended_bytes(encoded: bytes) -> bytes:
    """Return the data in the argument of APPEND_VALUE."""
    return encoded[4:]


def encode_scan_request(request: ScanRequest) -> bytes:
    """Encode a SCAN body."""
    flags = (ScanFlag.REVERSE if request.reverse else 0) | (ScanFlag.KEYS_ONLY if request.keys_only else 0)
    flags |= ScanFlag.AS_OF if request.revision is not None else 0
    header = _SCAN.pack(
        request.consistency,
        flags,
        _length(request.start),
        _length(request.end),
        _length(request.cursor),
        request.limit,
        request.limit_bytes,
    )
    as_of = b"" if request.revision is None else _REVISION.pack(request.revision)
    return header + request.start + request.end + request.cursor + as_of


def decode_scan_request(body: bytes) -> ScanRequest:
    """Decode a SCAN body. Raises ValueError if it is invalid."""
    reader = _Reader(body)
    consistency, flags, start, end, cursor, limit, limit_bytes = reader.fields(_SCAN)
    if consistency > Consistency.STALE_READ or flags & ~(ScanFlag.REVERSE | ScanFlag.KEYS_ONLY | ScanFlag.AS_OF):
        raise ValueError("unknown consistency or flags")
    request = ScanRequest(
        start=reader.span(start),
        end=reader.span(end),
        cursor=reader.span(cursor),
        limit=limit,
        limit_bytes=limit_bytes,
        reverse=bool(flags & ScanFlag.REVERSE),
        keys_only=bool(flags & ScanFlag.KEYS_ONLY),
        consistency=consistency,
        revision=reader.fields(_REVISION)[0] if flags & ScanFlag.AS_OF else None,
    )
    reader.finish()
    return request


def encode_scan_page(revision: int, count: int, cursor: bytes, items: bytes) -> bytes:
    """Encode a SCAN response body. `items` is already encoded, which the table does while it scans."""
    return _SCAN_REPLY.pack(revision, count, _length(cursor), 0) + cursor + items


def decode_scan_head(body: bytes) -> tuple[int, int, bytes]:
    """Return the revision, item count and cursor of a SCAN response. Raises ValueError if it is truncated."""
    reader = _Reader(body)
    revision, count, cursor_bytes, _ = reader.fields(_SCAN_REPLY)
    return revision, count, reader.span(cursor_bytes)


def decode_scan_page(body: bytes) -> ScanPage:
    """Decode a SCAN response body. Raises ValueError if it is invalid."""
    reader = _Reader(body)
    revision, count, cursor_bytes, _ = reader.fields(_SCAN_REPLY)
    cursor = reader.span(cursor_bytes)
    items = []
    for _ in range(count):
        key_bytes, _, value_bytes = reader.fields(_SCAN_ITEM)
        mod_revision, create_revision, version, lease = reader.fields(RECORD_HEADER)
        key = reader.span(key_bytes)
        items.append((key, Record(mod_revision, create_revision, version, lease, reader.span(value_bytes))))
    reader.finish()
    return ScanPage(revision, items, cursor)


def split_scan_page(body: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the key and the encoding of each item in a SCAN response. Raises ValueError if it is truncated."""
    reader = _Reader(body)
    _, count, cursor_bytes, _ = reader.fields(_SCAN_REPLY)
    reader.span(cursor_bytes)
    for _ in range(count):
        key_bytes, _, value_bytes = head = reader.fields(_SCAN_ITEM)
        rest = reader.span(RECORD_HEADER.size + key_bytes + value_bytes)
        yield rest[RECORD_HEADER.size : RECORD_HEADER.size + key_bytes], _SCAN_ITEM.pack(*head) + rest


def encode_log_request(first: int, limit: int) -> bytes:
    """Encode a LOG body: at most `limit` entries from index `first`, or the newest entries if `first` is 0."""
    return _LOG.pack(first, limit)


def decode_log_request(body: bytes) -> tuple[int, int]:
    """Decode a LOG body into (first, limit). Raises ValueError if it is invalid."""
    if len(body) != _LOG.size:
        raise ValueError(f"invalid LOG body: expected {_LOG.size} bytes, got {len(body)}")
    first, limit = _LOG.unpack(body)
    if not 1 <= limit <= MAX_LOG_ENTRIES:
        raise ValueError(f"the LOG limit must be 1 to {MAX_LOG_ENTRIES} entries, got {limit}")
    return first, limit


def client_key(digest: bytes) -> tuple[int, int]:
    """Return a client's idempotency key, given a hash of 16 bytes."""
    high = int.from_bytes(digest[:8], "little") | IS_IDEMPOTENCY_KEY
    if high & NODE_KEY_BITS == NODE_KEY_BITS:
        high ^= 1 << 32
    return high, int.from_bytes(digest[8:], "little")


def node_key(applied_index: int, random_bits: int) -> tuple[int, int]:
    """Return an idempotency key for the retries of a node that has applied this log index, from 48 random bits."""
    return NODE_KEY_BITS | random_bits >> 16, applied_index << 16 | random_bits & 0xFFFF
