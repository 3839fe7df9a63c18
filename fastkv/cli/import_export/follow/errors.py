"""Why following stops, or starts over."""

from __future__ import annotations

from fastkv.errors import FastKVError

LOAD_AGAIN = "Remove the cause and run the command again, which loads a new snapshot"


class FollowError(FastKVError):
    """Following cannot continue without the operator."""

    code = "FOLLOW_FAILED"


class Rejected(FollowError):
    """The cluster refused a batch as a whole, for a limit, a quota or a permission, and applied none of it."""


class Unsupported(Exception):
    """fastkv has no equivalent of a command in the stream."""


class NeedsSnapshot(Exception):
    """The stream cannot be continued from the stored position."""


class Disconnected(Exception):
    """Redis is unreachable or busy, and may recover."""
