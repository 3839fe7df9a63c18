"""What each protocol version can do. Other Python modules ask for a capability by name, and compare no versions.

Ask the version that matters:

* `node.capabilities`, for the cluster's committed version, before proposing or sending anything new;
* `capabilities_of(raft.membership.version)`, for the version in the log, if the leader orders the use after that entry;
* `link_capabilities()`, for the version that a peer has negotiated, if only that peer must understand a frame.

What the oldest supported version can do needs no capability. A first version is a constant of `_core/codes.pxd` if
compiled code needs it too.
"""

from typing import Final

from fastkv.model.sites import TIMED_PROMOTIONS_MIN_VERSION
from fastkv.version import OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION


class Capabilities:
    """The capabilities of one protocol version. Get them from `capabilities_of`."""

    def __init__(self, version: int) -> None:
        self.is_known: Final = version >= OLDEST_PROTOCOL_VERSION
        """False until a node has applied a membership, or while its leader raises older data. Writes wait for it."""

        # Version 12
        self.explicit_access: Final = version >= 12
        """The users' document records that authentication was on, and that its roles list all their channels."""
        self.foundings: Final = version >= 12
        """The membership has the cluster's identity."""
        self.no_proxy_login: Final = version >= 12
        """No node can return to a release whose ordinary Redis port serves only one shard, so none admits Envoy."""
        self.relayed_shard_channels: Final = version >= 12
        """Shards relay the messages of shard channels, so the ordinary Redis port serves those of any slot."""
        self.site_copies: Final = version >= 12
        """Sites confirm entries and merge their users, and a shard that has gone back before a split yields."""
        self.revision_clock: Final = version >= 12
        """The first membership of a restored cluster can skip revisions."""
        self.tagged_batches: Final = version >= 12
        """A forwarded batch names its origin in the log, so that it can be repeated, and outlasts an election."""
        self.timed_promotions: Final = version >= TIMED_PROMOTIONS_MIN_VERSION
        """A promotion's timeline and revisions follow from its time."""


_BY_VERSION: Final = [Capabilities(version) for version in range(PROTOCOL_VERSION + 1)]
UNKNOWN: Final = _BY_VERSION[0]


def capabilities_of(version: int) -> Capabilities:
    """Return the capabilities of a protocol version. A later release's version has all that this release knows."""
    return _BY_VERSION[max(0, min(version, PROTOCOL_VERSION))]
