"""Users for tests of authentication."""

from types import SimpleNamespace
from typing import Any

from fastkv._core.frontend.request_metrics import RequestStats
from fastkv.api.redis.dispatch import CATALOG
from fastkv.config.settings import AuthSettings
from fastkv.kv.auth import AuthDocument, apply_change
from fastkv.service.access.authentication import Authenticator
from fastkv.service.access.logins import Logins
from fastkv.service.access.passwords import hash_password
from fastkv.service.access.rate_limits import RateLimiterRegistry

PASSWORD = "geheim: ü"
HASH = hash_password(PASSWORD)


class Guard:
    """As much of a node's as is asked."""

    def __init__(self, access: AuthDocument) -> None:
        self.document = access.encode() if access.users else b""
        self.auth_required = False
        self.is_settled = self.has_replayed = True


def known_users(*changes: dict[str, Any]) -> AuthDocument:
    access = apply_change(AuthDocument(), {"set": "user", "name": "alice", "roles": ["admin"], "password": HASH})
    for each in changes:
        access = apply_change(access, each)
    return access


def made(access: AuthDocument, now_ms: int = 0, *, watches=None, wake=None) -> Authenticator:
    time = SimpleNamespace(now_ms=now_ms, unix_ms=now_ms)
    node = SimpleNamespace(leader="node-1")
    logins = Logins(node, SimpleNamespace(logins={}), time, None, 3600)
    return Authenticator(
        node, RateLimiterRegistry(RequestStats()), logins, AuthSettings(enabled=True),
        guard=Guard(access), time=time, watches=watches, submit=None, wake=wake, on_switched=lambda: None,
        catalog=CATALOG,
    )  # fmt: skip
