"""Login tokens, which a client gets in exchange for its password, and which last as long as they are used.

A token is random. The cluster stores a digest of it and of the password's hash, so it ends with the password or the
user, and a backup reveals neither. A node that sees a token in use extends it through the log. See docs/adr/0077.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from hashlib import sha256
from typing import NamedTuple
from urllib.parse import quote, unquote

from fastkv._core.codes import LOGINS_MIN_VERSION, Status
from fastkv._core.redis.renew_logins import LOGIN, MAX_LOGINS, RENEW_LOGINS
from fastkv.node import Node
from fastkv.service.command_request import CommandRequest
from fastkv.service.principal import UNRESTRICTED
from fastkv.service.redis_commands import RedisCommands

PREFIX = "_"
"""The start of a login token, which is `_USER.SECRET`. No stored token's name starts with it."""
REUSE_SHARE = 6
"""For this fraction of the TTL, a user's logins at one node get the same token, so most need no write."""
RETRY_S = 1.0


class _Issued(NamedTuple):
    token: str
    stored: str
    reuse_until_ms: int


def format_token(name: str, secret: str) -> str:
    """Return a user's token. It is sent in a header, so it must be one word of ASCII."""
    return f"{PREFIX}{quote(name, safe='@:')}.{secret}"


def user_of(token: str) -> str:
    """Return the name of the user that a token claims to be for."""
    return unquote(token.removeprefix(PREFIX).rpartition(".")[0])


def digest_of(token: str, stored: str) -> bytes:
    """Return what identifies a token of a user whose password has the hash `stored`."""
    return sha256(f"{stored}\0{token}".encode(errors="replace")).digest()[:16]


class Logins:
    """The tokens that this node has seen, and those of the cluster. Each lasts one to two TTLs after a use."""

    def __init__(self, node: Node, commands: RedisCommands, ttl_s: int) -> None:
        self._node, self._commands = node, commands
        self.ttl_ms = ttl_s * 1000
        self._seen: dict[bytes, int] = {}
        """The expiry of each token that this node has seen, which holds here even if it cannot be recorded."""
        self._issued: dict[str, _Issued] = {}
        self._record, self._recorded = b"", dict[bytes, int]()
        self._unrecorded: set[bytes] = set()
        self._timer: asyncio.TimerHandle | None = None

    @property
    def are_supported(self) -> bool:
        """Whether every node can check these tokens."""
        return self._node.versions.cluster >= LOGINS_MIN_VERSION

    @property
    def recorded(self) -> dict[bytes, int]:
        """The expiry of each token as this node has applied it. Every change yields a new object."""
        if (record := self._node.ingress.table.logins) is not self._record:
            self._record, self._recorded = record, dict(LOGIN.iter_unpack(record))
        return self._recorded

    def issue(self, name: str, stored: str, done: Callable[[str], object]) -> None:
        """Pass `done` a token for a user, once the other nodes accept it or that has failed for now."""
        now_ms, issued = self._node.time.now_ms, self._issued.get(name)
        if issued is None or issued.stored != stored or issued.reuse_until_ms <= now_ms:
            token = format_token(name, secrets.token_urlsafe(24))
            issued = self._issued[name] = _Issued(token, stored, now_ms + self.ttl_ms // REUSE_SHARE)
        digest = digest_of(issued.token, stored)
        self.use(digest)
        if digest in self.recorded or not self._node.leader:
            done(issued.token)
        else:
            self._write(lambda: done(issued.token), digest)

    def is_valid(self, digest: bytes) -> bool:
        """Return whether a token has been issued and has not expired."""
        return max(self._seen.get(digest, 0), self.recorded.get(digest, 0)) > self._node.time.now_ms

    def use(self, digest: bytes) -> None:
        """Extend a valid token."""
        now_ms = self._node.time.now_ms
        if digest not in self._seen:
            self._seen = {each: expiry_ms for each, expiry_ms in self._seen.items() if expiry_ms > now_ms}
        self._seen[digest] = now_ms + 2 * self.ttl_ms
        if self.recorded.get(digest, 0) < now_ms + self.ttl_ms * 3 // 2:
            self._unrecorded.add(digest)
            self._schedule()

    def _schedule(self) -> None:
        if self._timer is None and self._unrecorded:
            self._timer = asyncio.get_running_loop().call_later(min(RETRY_S, self.ttl_ms / 4000), self._on_timer)

    def _on_timer(self) -> None:
        self._timer, now_ms = None, self._node.time.now_ms
        self._unrecorded = {digest for digest in self._unrecorded if self._seen.get(digest, 0) > now_ms}
        if self._unrecorded and self.are_supported:
            self._write(lambda: None, *list(self._unrecorded)[:MAX_LOGINS])
        self._schedule()

    def _write(self, then: Callable[[], object], *digests: bytes) -> None:
        """Record the expiry of these tokens. After a failure, the timer tries again."""
        renewed = b"".join(LOGIN.pack(digest, self._seen[digest]) for digest in digests)
        self._unrecorded.difference_update(digests)

        def done(status: int) -> None:
            if status != Status.OK:
                self._unrecorded.update(digests)
                self._schedule()
            then()

        command = CommandRequest([[RENEW_LOGINS, b"%d" % self._node.time.now_ms, renewed]])
        self._commands.write(UNRESTRICTED, command, lambda reply: done(reply.status))

    def close(self) -> None:
        """Stop recording."""
        if self._timer is not None:
            self._timer.cancel()
