"""Why following stops, or starts over."""

from fastkv.errors import FastKVError

LOAD_AGAIN = "Remove the cause and run the command again, which loads a new snapshot"


class FollowError(FastKVError):
    """Following cannot continue without the operator."""

    code = "FOLLOW_FAILED"


class Rejected(FollowError):
    """The cluster refused a batch as a whole, for a limit, a quota or a permission, and applied none of it."""


class Replaced(FollowError):
    """Another process has taken over, or the state is gone."""


class KeysLost(FollowError):
    """fastkv has evicted keys of the copy, or another client has deleted them. Nothing was applied afterwards."""

    def __init__(self, db: int) -> None:
        self.cause = f"keys have disappeared from database {db} of fastkv, by eviction or through another client"
        super().__init__(f"{self.cause}. {advise_against_eviction(db)}. The next run loads a new snapshot")


def advise_against_eviction(db: int) -> str:
    """Return how to keep a database from evicting."""
    return f"Until the cutover, turn eviction off with `fastkv quota set --db {db} --policy noeviction`"


class Unsupported(Exception):
    """fastkv has no equivalent of a command in the stream."""


class NeedsSnapshot(Exception):
    """The stream cannot be continued from the stored position."""


class Disconnected(Exception):
    """Redis is unreachable or busy, and may recover."""
