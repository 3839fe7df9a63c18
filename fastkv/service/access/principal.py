"""The authenticated identity that accompanies every request from the API to the node."""

from dataclasses import dataclass
from typing import NamedTuple

from fastkv._core.frontend.acl import Grants
from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.operations import KeyAccess

READ_EVERYTHING = "read permission on '*' in every database"


@dataclass(eq=False, slots=True)
class Caller:
    """The sender of a request. There is one object per user, password and token, so changes take effect in place."""

    name: str = ""
    """The user name, or empty if not authenticated."""
    grants: Grants | None = None
    """The keys that the caller may read and write. None means all."""
    rights: frozenset[str] | None = None
    """The caller's administrative permissions, from `kv.auth.RIGHTS`. None means all."""
    rate_limiter: RateLimiter | None = None
    """The user's rate limiter. None means unlimited."""
    revoked: bool = False
    """Whether the user, the password or the token was removed, or the token has expired."""
    has_password: bool = False
    """Whether it has authenticated with one particular password."""
    read_ranges: tuple[object, ...] | None = None
    """What a user's `grants` let it read, to detect a change."""
    partial_rights: frozenset[str] = frozenset()
    """Further rights, of which its command rules deny a part. They apply only to Redis commands."""

    def has_permission(self, permission: str) -> bool:
        """Return whether the caller has an administrative permission."""
        return self.rights is None or permission in self.rights

    def has_redis_permission(self, permission: str) -> bool:
        """Return whether the caller has an administrative permission for a Redis command that its rules allow."""
        return self.has_permission(permission) or permission in self.partial_rights

    def find_denied(self, name: bytes, subcommand: bytes = b"") -> bytes | None:
        """Return the full name of a Redis command if the caller's rules deny it, or else None."""
        rules = None if self.grants is None else self.grants.commands
        return None if rules is None else rules.find_denied(name, subcommand)

    @property
    def is_administrator(self) -> bool:
        """Whether the caller has any administrative permission."""
        return self.rights is None or bool(self.rights)

    @property
    def may_read_everything(self) -> bool:
        """Whether the caller may read all keys of all databases."""
        return self.grants is None or self.grants.covers_everything(KeyAccess.READS)

    def may_read(self, start: bytes, end: bytes, db: int) -> bool:
        """Return whether the caller may read all of [start, end) through another API than Redis'."""
        if (grants := self.grants) is None:
            return True
        return grants.covers(KeyAccess.READS, start, end, db) and grants.find_denied_read(start, end, db) is None

    def owns(self, owner: int) -> bool:
        """Return whether this caller is the user with the id `owner`."""
        return self.grants is not None and self.grants.user_id == owner and not self.revoked


class Guest(NamedTuple):
    """A client whose request one API passes to another, after it has admitted and authenticated that client."""

    caller: Caller
    address: str
    db: int
    name: bytes
    """Its name in CLIENT LIST and in the slow log."""
    is_for_one_shard: bool
    credentials: bytes = b""
    """What it has authenticated with, for other shards."""


UNRESTRICTED = Caller()
"""The caller with every permission: used for the cluster's own nodes, and for all clients if authentication is off."""
ANONYMOUS = Caller("", Grants(), frozenset())
"""The caller without any permission: a client that must authenticate and has not done so yet."""
