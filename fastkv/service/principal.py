"""The sender of a request, which every request carries from its face down to the node."""

from __future__ import annotations

from dataclasses import dataclass

from fastkv._core.frontend.acl import Grants
from fastkv._core.frontend.rate_limit import RateLimiter


@dataclass(eq=False, slots=True)
class Caller:
    """Somebody who sends requests: one object for each user and token, so that changes of the rules reach them."""

    name: str = ""
    """Empty for one who has not said who it is."""
    grants: Grants | None = None
    """The keys that they may read and write; None for all."""
    rights: frozenset[str] | None = None
    """What else they may do, of `kv.access.RIGHTS`; None for everything."""
    rate_limiter: RateLimiter | None = None
    """How much they may ask for; None for as much as they like."""
    revoked: bool = False
    """Whether the user was removed, or the token was removed or has expired."""

    def has_permission(self, permission: str) -> bool:
        """Whether they have one of these rights."""
        return self.rights is None or permission in self.rights

    def owns(self, owner: int) -> bool:
        """Return whether this caller is the user with the id `owner`."""
        return self.grants is not None and self.grants.user_id == owner and not self.revoked


UNRESTRICTED = Caller()
"""The caller of every request where clients need not say who they are, and of the cluster's own nodes."""
ANONYMOUS = Caller("", Grants(), frozenset())
"""Somebody who has not said who they are where that is asked for."""
