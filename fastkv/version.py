"""The release version, and the range of protocol versions that this release supports.

`fastkv.model.capabilities` lists what each protocol version can do. docs/upgrades.md describes the versions and the
compatibility guarantees.
"""

__version__ = "0.7.0.dev0"

PROTOCOL_VERSION = 12
"""The newest supported protocol version."""
OLDEST_PROTOCOL_VERSION = 1
"""The oldest supported protocol version, which is that of release 0.1.0."""

REDIS_VERSION = "7.4.7"
"""The release of Redis whose commands, replies and errors a node has. Clients use it to detect features."""
