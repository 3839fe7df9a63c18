"""How a node proves its client's identity to another shard. It never uses `shards.user` for that."""

from dataclasses import dataclass, field

from fastkv.service.access import logins
from fastkv.service.access.principal import Caller

VOUCHED = "Vouched "
"""Starts the credentials in which a node names a user. They are valid only with the certificate of a shard's node."""


@dataclass(frozen=True, slots=True)
class Identity:
    """An authenticated caller, and the credentials that it has sent, if any."""

    caller: Caller
    credentials: bytes = field(repr=False)

    @property
    def is_user(self) -> bool:
        """Whether the caller is a user. Without authentication, it is not."""
        return self.caller.grants is not None

    @property
    def needs_vouching(self) -> bool:
        """Whether only this shard can verify the user: a certificate cannot be passed on, and a login is local."""
        is_login = logins.is_login(self.credentials.decode("latin-1"))
        return self.is_user and (is_login or not self.credentials)

    @property
    def forwarded_credentials(self) -> bytes:
        """The credentials for another shard. They are never empty, or the node's certificate would name the user."""
        if not self.is_user:
            return VOUCHED.encode()
        return f"{VOUCHED}{self.caller.name}".encode() if self.needs_vouching else self.credentials
