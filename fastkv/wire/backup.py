"""BACKUP: a client asks a node for a backup, and then for its bytes, after which the connection ends.

The first request names no backup: the node makes one, of everything that was acknowledged before the request, and says
what it will send. The second request names that backup. The layouts are in docs/protocol.md.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

_REQUEST = struct.Struct("<QQI")
_OFFER = struct.Struct("<QQQQ")
STALE_FLAG = 0x01


@dataclass(frozen=True, slots=True)
class BackupRequest:
    """A request to make a backup (index 0), or to send the one with that index and state."""

    index: int
    state_hash: int
    stale: bool = False
    """Back up what this node has, without asking the others whether that is all: for a cluster without a majority."""


@dataclass(frozen=True, slots=True)
class BackupOffer:
    """The backup that a node has made."""

    index: int
    """The last entry of the log that is in it."""
    term: int
    """The term of that entry."""
    nbytes: int
    state_hash: int
    """A hash of the state in the backup. Whoever receives the backup computes it again."""
    kind: str
    """How its bytes are laid out."""


def encode_backup_request(request: BackupRequest) -> bytes:
    """The body of BACKUP."""
    return _REQUEST.pack(request.index, request.state_hash, STALE_FLAG if request.stale else 0)


def decode_backup_request(body: bytes) -> BackupRequest:
    """Read the body of BACKUP. ValueError if it is none."""
    if len(body) != _REQUEST.size:
        raise ValueError(f"invalid BACKUP body: expected {_REQUEST.size} bytes, got {len(body)}")
    index, state_hash, flags = _REQUEST.unpack(body)
    if flags & ~STALE_FLAG or (index and flags) or (state_hash and not index):
        raise ValueError("invalid BACKUP body: unknown flags or contradictory fields")
    return BackupRequest(index, state_hash, bool(flags & STALE_FLAG))


def encode_backup_offer(offer: BackupOffer) -> bytes:
    """The answer to a BACKUP that names no backup."""
    return _OFFER.pack(offer.index, offer.term, offer.nbytes, offer.state_hash) + offer.kind.encode()


def decode_backup_offer(body: bytes) -> BackupOffer:
    """Read that answer. ValueError if the body is none."""
    if len(body) < _OFFER.size:
        raise ValueError(f"truncated BACKUP response: expected at least {_OFFER.size} bytes, got {len(body)}")
    index, term, nbytes, state_hash = _OFFER.unpack_from(body)
    return BackupOffer(index, term, nbytes, state_hash, body[_OFFER.size :].decode())
