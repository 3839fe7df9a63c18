"""What a node says about its log when it dials a peer. `node.cluster.foundings` decides what follows from it."""

import struct
from enum import IntEnum
from typing import NamedTuple

INTRODUCTION_MIN_VERSION = 12
SAME_NAME = "two separate clusters have the same name"
"""How a refusal begins that is about a founding. Nodes compare the text."""
JUST_REMOVED = "was removed from the cluster"
"""How the notice ends that closes a removed node's open link. Its sender has seen no current introduction."""
MAX_DISKS = 16
"""The limit keeps a HELLO within the smallest `limits.hello_bytes`."""

_HEADER = struct.Struct("<QQQQIBBBBBB")


class Listing(IntEnum):
    """What a membership says about a node."""

    NONE = 0
    ABSENT = 1
    """An initial member that has never connected."""
    ADDED = 2
    """A later member that has never connected."""
    CONNECTED = 3


class Introduction(NamedTuple):
    """A node's log, as it concerns one peer."""

    founding: int = 0
    """The `Founding.id` in the log, committed or not; 0 if there is none."""
    bootstrapped_ms: int = 0
    term: int = 0
    log_term: int = 0
    listed_as: int = 0
    """A checksum of the ID and the address with which the membership lists the peer."""
    listing: Listing = Listing.NONE
    has_log: bool = False
    is_established: bool = False
    """Whether a leader has committed a membership, and that has the same `founding`."""
    is_viable: bool = False
    """Whether the node has a leader, or reaches enough of its site to get one."""
    is_alone: bool = False
    """Whether it is its cluster's only member."""
    disks: tuple[int, ...] = ()
    """Some disk IDs of the members; none before the first leader of a new or restored cluster has recorded them."""

    def encode(self) -> bytes:
        """Encode it for a HELLO."""
        return _HEADER.pack(*self[:-1], len(self.disks)) + struct.pack(f"<{len(self.disks)}Q", *self.disks)

    @classmethod
    def decode(cls, body: bytes) -> Introduction:
        """Decode the output of `encode`, and ignore what a later release appends. Raise ValueError if it is invalid."""
        try:
            founding, bootstrapped_ms, term, log_term, listed_as, listing, *flags, count = _HEADER.unpack_from(body)
            disks = struct.unpack_from(f"<{count}Q", body, _HEADER.size)
        except struct.error:
            raise ValueError(f"truncated introduction of {len(body)} bytes") from None
        has_log, is_established, is_viable, is_alone = map(bool, flags)
        return cls(
            founding, bootstrapped_ms, term, log_term, listed_as, Listing(listing),
            has_log, is_established, is_viable, is_alone, disks,
        )  # fmt: skip
