"""BACKUP messages: a client requests a backup and then its bytes, after which the connection closes.

The first request names no backup. The node creates one that includes every write acknowledged before the request, and
describes it. The second request names that backup. The layouts are in docs/protocol.md.
"""

import struct
from dataclasses import dataclass

_REQUEST = struct.Struct("<QQI")
_OFFER = struct.Struct("<QQQQ")
STALE_FLAG = 0x01


@dataclass(frozen=True, slots=True)
class BackupRequest:
    """A request to create a backup (index 0), or to send the backup with this index and state hash."""

    index: int
    state_hash: int
    stale: bool = False
    """Back up the node's local state without confirming that it is current. For a cluster without a majority."""


@dataclass(frozen=True, slots=True)
class BackupOffer:
    """Describes the backup that a node has created."""

    index: int
    """The index of the last log entry that it includes."""
    term: int
    """The term of that entry."""
    nbytes: int
    state_hash: int
    """The hash of the state in the backup, which the receiver recomputes."""
    kind: str
    """The storage format of its bytes."""


def encode_backup_request(request: BackupRequest) -> bytes:
    """Encode a BACKUP request body."""
    return _REQUEST.pack(request.index, request.state_hash, STALE_FLAG if request.stale else 0)


def decode_backup_request(body: bytes) -> BackupRequest:
    """Decode a BACKUP request body. Raises ValueError if it is invalid."""
    if len(body) != _REQUEST.size:
        raise ValueError(f"invalid BACKUP body: expected {_REQUEST.size} bytes, got {len(body)}")
    index, state_hash, flags = _REQUEST.unpack(body)
    if flags & ~STALE_FLAG or (index and flags) or (state_hash and not index):
        raise ValueError("invalid BACKUP body: unknown flags or contradictory fields")
    return BackupRequest(index, state_hash, bool(flags & STALE_FLAG))


def encode_backup_offer(offer: BackupOffer) -> bytes:
    """Encode the response to the first BACKUP request."""
    return _OFFER.pack(offer.index, offer.term, offer.nbytes, offer.state_hash) + offer.kind.encode()


def decode_backup_offer(body: bytes) -> BackupOffer:
    """Decode the response to the first BACKUP request. Raises ValueError if it is invalid."""
    if len(body) < _OFFER.size:
        raise ValueError(f"truncated BACKUP response: expected at least {_OFFER.size} bytes, got {len(body)}")
    index, term, nbytes, state_hash = _OFFER.unpack_from(body)
    return BackupOffer(index, term, nbytes, state_hash, body[_OFFER.size :].decode())
