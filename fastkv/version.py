"""The release version, and the range of protocol versions that this release supports.

`fastkv.model.capabilities` lists what each protocol version can do. docs/upgrades.md describes the versions and the
compatibility guarantees.
"""

__version__ = "0.7.0.dev0"

PROTOCOL_VERSION = 12
"""The newest supported protocol version."""
OLDEST_PROTOCOL_VERSION = 11
"""The oldest version in which a node runs, which is that of release 0.6. Older data is raised to it (docs/adr/0180)."""
FINALIZE_FIRST = (
    "finalize first: run release 0.6 on every node without a pin, until `fastkv cluster status` shows version "
    f"{OLDEST_PROTOCOL_VERSION}. Or stop all nodes, and start them all with this release and without a pin"
)
"""The remedy for a node or a setting that is limited to an older version."""

REDIS_VERSION = "7.4.7"
"""The release of Redis whose commands, replies and errors a node has. Clients use it to detect features."""
