"""What each protocol version can do. Other Python modules ask for a capability by name, and compare no versions.

Ask the version that matters:

* `node.capabilities`, for the cluster's committed version, before proposing or sending anything new;
* `capabilities_of(raft.membership.version)`, for the version in the log, if the leader orders the use after that entry;
* `link_capabilities()`, for the version that a peer has negotiated, if only that peer must understand a frame.

A first version is a constant of `_core/codes.pxd` if compiled code needs it too.
"""

from typing import Final

from fastkv._core import codes
from fastkv.model.sites import TIMED_EPOCHS_MIN_VERSION
from fastkv.version import PROTOCOL_VERSION

EXTENDED_USERS_MIN_VERSION: Final = 11
"""Named, because a document of users reports the version that it needs."""
SITES_MIN_VERSION: Final = int(codes.SITES_MIN_VERSION)
"""Named, because a new cluster with sites starts with it."""


class Capabilities:
    """The capabilities of one protocol version. Get them from `capabilities_of`."""

    def __init__(self, version: int) -> None:
        self.version: Final = version
        """0 if it is unknown. Nothing may be used then, but a request should wait instead of using a substitute."""

        # Version 3
        self.transactions: Final = version >= codes.TXN_MIN_VERSION
        """One entry can compare and change several keys."""
        self.range_deletions: Final = version >= codes.DELETE_RANGE_MIN_VERSION
        """One entry can delete a range of keys."""
        self.publishing: Final = version >= codes.PUBLISH_MIN_VERSION
        """Published messages are forwarded to the other nodes."""
        self.time_entries: Final = version >= codes.LEASE_MIN_VERSION
        """The log can carry the cluster time."""

        # Version 4
        self.expiry_limit: Final = version >= codes.EXPIRY_LIMIT_MIN_VERSION
        """A time entry can limit the number of keys that it expires."""

        # Version 5
        self.deletion_compares: Final = version >= codes.COMPARE_DELETION_MIN_VERSION
        """A transaction can compare the revision at which a key was deleted."""

        # Version 6
        self.lease_owners: Final = version >= codes.LEASE_OWNER_MIN_VERSION
        """A lease's record names the user who created it."""
        self.internal_channels: Final = version >= 6
        """Nodes keep the channels for SCAN cursors and script requests from their subscribers."""
        self.busy_signal: Final = version >= 6
        """A peer reads BUSY, and so gets a connection for it."""

        # Version 7
        self.databases: Final = version >= codes.DATABASE_MIN_VERSION
        """There are databases other than 0."""

        # Version 8
        self.redis_effects: Final = version >= codes.EFFECTS_MIN_VERSION
        """The leader executes Redis commands, and logs their effects."""

        # Version 9
        self.pipelined_effects: Final = version >= codes.PIPELINING_MIN_VERSION
        """Effects can build on entries that are not applied yet."""
        self.client_labels: Final = version >= codes.PIPELINING_MIN_VERSION
        """A forwarded command can carry its client's label."""
        self.pop_records: Final = version >= codes.PIPELINING_MIN_VERSION
        """The leader pushes back the popped elements in a record that a node sends."""
        self.peer_requests: Final = version >= codes.PEER_REQUEST_MIN_VERSION
        """Nodes answer PEER_REQUEST."""
        self.shard_channels: Final = version >= 9
        """Nodes keep the messages of SPUBLISH apart from those of the ordinary channel with that name."""
        self.pausable_leases: Final = version >= codes.OUTAGE_MIN_VERSION
        """A time entry can report an outage, by which pausable leases are extended."""
        self.expiry_grace: Final = version >= codes.LIMITS_MIN_VERSION
        """A time entry can postpone expiry, so that keep-alives may overtake a long command."""
        self.agreed_limits: Final = version >= codes.LIMITS_MIN_VERSION
        """The membership has the limits on a request."""
        self.logins: Final = version >= codes.LOGINS_MIN_VERSION
        """Login tokens are recorded in the store."""
        self.quotas: Final = version >= codes.QUOTAS_MIN_VERSION
        """Databases can have quotas and evict keys."""

        # Version 10
        self.shards: Final = version >= codes.SHARDS_MIN_VERSION
        """The cluster can be a shard."""

        # Version 11
        self.shard_retirement: Final = version >= 11
        """A shard that an operator has replaced records that it is retired."""
        self.extended_users: Final = version >= EXTENDED_USERS_MIN_VERSION
        """A user can have a long name, several passwords, or more ranges than fit inline (`KeySet`)."""
        self.user_history: Final = version >= 11
        """Changes of users are recorded, so that shards can merge them."""
        self.login_groups: Final = version >= 11
        """Login tokens are recorded in several groups."""
        self.outdated_stamp_reply: Final = version >= 11
        """The leader tells a node that its forwarded writes were authorized under outdated permissions."""
        self.member_limits: Final = version >= 11
        """The membership has each member's own limits."""
        self.clock_correction: Final = version >= 11
        """A time entry can correct the offset between cluster time and Unix time."""
        self.script_flush_requests: Final = version >= 11
        """SCRIPT FLUSH is a peer request instead of a message on an internal channel."""
        self.script_requests: Final = version >= 11
        """A script is fetched with a peer request instead of messages on internal channels."""
        self.page_requests: Final = version >= 11
        """A scan's page is fetched with a peer request instead of a client connection."""
        self.gap_reports: Final = version >= 11
        """A peer can tell a report of lost messages from a message."""
        self.sites: Final = version >= SITES_MIN_VERSION
        """A member can belong to a site, which can be promoted."""
        self.short_last_count_update: Final = version >= 11
        """The last update in a peer's pass over its subscriber counts is never full."""

        # Version 12
        self.explicit_access: Final = version >= 12
        """The users' document records that authentication was on, and that its roles list all their channels."""
        self.foundings: Final = version >= 12
        """The membership has the cluster's identity."""
        self.site_copies: Final = version >= 12
        """Sites confirm entries and merge their users, and a shard that has gone back before a split yields."""
        self.revision_clock: Final = version >= 12
        """The first membership of a restored cluster can skip revisions."""
        self.timed_epochs: Final = version >= TIMED_EPOCHS_MIN_VERSION
        """A promotion's epoch and revisions follow from its time."""


_BY_VERSION: Final = [Capabilities(version) for version in range(PROTOCOL_VERSION + 1)]
UNKNOWN: Final = _BY_VERSION[0]


def capabilities_of(version: int) -> Capabilities:
    """Return the capabilities of a protocol version. A later release's version has all that this release knows."""
    return _BY_VERSION[max(0, min(version, PROTOCOL_VERSION))]
