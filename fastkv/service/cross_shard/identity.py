"""How a node proves its client's identity to another shard. It never uses `shards.user` for that."""

from dataclasses import dataclass, field

from fastkv.service.access import logins
from fastkv.service.access.principal import Caller

VOUCHED = "Vouched "
"""Starts the credentials in which a node names a user. They are valid only with the certificate of a shard's node."""
VOLUNTARY = "Voluntary "
"""Precedes a password that must be checked although clients need none, because a Redis client has chosen that user."""


@dataclass(frozen=True, slots=True)
class Identity:
    """An authenticated caller, and the credentials that it has sent, if any."""

    caller: Caller
    credentials: bytes = field(repr=False)
    by_password: Caller | None = None
    """The caller for these very credentials, if `caller` outlives their rotation."""

    @property
    def is_user(self) -> bool:
        """Whether the caller is a user. Without authentication, it is not."""
        return self.caller.grants is not None

    @property
    def needs_vouching(self) -> bool:
        """Whether only this shard can verify the user: a certificate cannot be passed on, and a login is local.

        Likewise, only this node knows that a Redis client has logged in before its password was rotated.
        """
        is_login = logins.is_login(self.credentials.decode("latin-1"))
        is_rotated = self.by_password is not None and self.by_password.revoked
        return self.is_user and (is_login or is_rotated or not self.credentials)

    @property
    def forwarded_credentials(self) -> bytes:
        """The credentials for another shard. They are never empty, or the node's certificate would name the user."""
        if not self.is_user:
            return VOUCHED.encode()
        return f"{VOUCHED}{self.caller.name}".encode() if self.needs_vouching else self.credentials
