"""Login tokens, which a client gets in exchange for its password, and which last as long as they are used.

A token is random. The cluster stores a digest of it and of the password's hash, so it ends with the password or the
user, and a backup reveals neither. A node that sees a token in use extends it through the log. See docs/adr/0077.
"""

import asyncio
import secrets
from collections.abc import Callable
from hashlib import sha256
from itertools import islice
from typing import NamedTuple
from urllib.parse import quote, unquote

from fastkv._core.codes import Status
from fastkv._core.redis.internal_commands.renew_logins import LOGIN, RENEW_LOGINS, last_expiry_ms
from fastkv._core.state.apply import Table
from fastkv.node import NodeState
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.command_request import CommandRequest
from fastkv.service.requests.redis_commands import RedisCommands

PREFIX = "_"
"""The start of a login token, which is `_USER.SECRET`. No stored token's name starts with it."""
REUSE_SHARE = 6
"""For this fraction of the TTL, a user's logins at one node get the same token, so most need no write."""
RETRY_S = 1.0
MAX_WRITES_PER_RETRY = 32
"""Each write replaces the record of a group, so renewing all at once would delay other requests."""


class LoginId(NamedTuple):
    """Identifies a token. All those of a password are in one group."""

    group: bytes
    digest: bytes
    marker: bytes
    """Identifies the password. It is recorded like a token, and expires with the last of the password's tokens."""


class _Issued(NamedTuple):
    token: str
    reuse_until_ms: int


def format_token(name: str, secret: str) -> str:
    """Return a user's token. It is sent in a header, so it must be one word of ASCII."""
    return f"{PREFIX}{quote(name, safe='@:')}.{secret}"


def is_login(credentials: str) -> bool:
    """Return whether credentials, as in HTTP's `Authorization`, are a login token."""
    scheme, _, secret = credentials.partition(" ")
    return scheme.lower() == "bearer" and secret.strip().startswith(PREFIX)


def user_of(token: str) -> str:
    """Return the name of the user that a token claims to be for."""
    return unquote(token.removeprefix(PREFIX).rpartition(".")[0])


def digest_of(token: str, stored: str) -> bytes:
    """Return what identifies a token of a user whose password has the hash `stored`."""
    return sha256(f"{stored}\0{token}".encode(errors="replace")).digest()[:16]


def login_id(token: str, stored: str) -> LoginId:
    """Return the ID of a token of a user whose password has the hash `stored`."""
    group, marker = _group_and_marker_of(stored)
    return LoginId(group, digest_of(token, stored), marker)


def _group_and_marker_of(stored: str) -> tuple[bytes, bytes]:
    digest = sha256(stored.encode()).digest()
    return digest[:1], digest[1:17]


def _expiry_in(record: bytes, digest: bytes) -> int:
    """Return the expiry of a token or a marker, or 0."""
    at = record.find(digest)
    expiry_ms: int = LOGIN.unpack_from(record, at)[1] if at >= 0 and at % LOGIN.size == 0 else 0
    return expiry_ms


class Logins:
    """The tokens that this node has seen, and those of the cluster. Each lasts one to two TTLs after a use."""

    def __init__(self, node: NodeState, table: Table, time: ClusterTime, commands: RedisCommands, ttl_s: int) -> None:
        self._node, self._table, self._time, self._commands = node, table, time, commands
        self.ttl_ms = ttl_s * 1000
        self._seen: dict[LoginId, int] = {}
        """The expiry of each token that this node has seen, which holds here even if it cannot be recorded."""
        self._prune_at_count = 0
        self._issued: dict[str, _Issued] = {}
        """The newest token for each password's hash."""
        self._unrecorded: dict[bytes, set[LoginId]] = {}
        """The tokens that this node has yet to renew, by group, oldest group first."""
        self._timer: asyncio.TimerHandle | None = None

    def _records_of(self, group: bytes) -> tuple[bytes, bytes]:
        """Return the applied records that may have a group's tokens. Those of earlier releases have no group."""
        records = self._table.logins
        return records.get(group, b""), records.get(b"", b"")

    def _recorded_ms(self, login: LoginId) -> int:
        """Return the expiry of a token as this node has applied it, or 0."""
        grouped, ungrouped = self._records_of(login.group)
        return _expiry_in(grouped, login.digest) or _expiry_in(ungrouped, login.digest)

    def may_exist_for(self, stored: str) -> bool:
        """Return whether any node may accept a token that was issued for the password with this hash."""
        group, marker = _group_and_marker_of(stored)
        if any(each.marker == marker for each in self._unrecorded.get(group, ())):
            return True
        grouped, ungrouped = self._records_of(group)
        return max(_expiry_in(grouped, marker), last_expiry_ms([ungrouped])) > self._time.now_ms

    def issue(self, name: str, stored: str, done: Callable[[str], object]) -> None:
        """Pass `done` a token for a user, once the other nodes accept it or that has failed for now."""
        now_ms = self._time.now_ms
        issued = self._issued.get(stored)
        if issued is None or issued.reuse_until_ms <= now_ms:
            token = format_token(name, secrets.token_urlsafe(24))
            issued = self._issued[stored] = _Issued(token, now_ms + self.ttl_ms // REUSE_SHARE)
        login = login_id(issued.token, stored)
        self.use(login)
        if self._recorded_ms(login) or not self._node.leader:
            done(issued.token)
        else:
            self._write(login.group, lambda: done(issued.token), login)

    def is_valid(self, login: LoginId) -> bool:
        """Return whether a token has been issued and has not expired."""
        now_ms = self._time.now_ms
        return self._seen.get(login, 0) > now_ms or self._recorded_ms(login) > now_ms

    def use(self, login: LoginId) -> None:
        """Extend a valid token."""
        now_ms = self._time.now_ms
        if len(self._seen) >= self._prune_at_count:
            self._seen = {each: expiry_ms for each, expiry_ms in self._seen.items() if expiry_ms > now_ms}
            self._issued = {stored: each for stored, each in self._issued.items() if each.reuse_until_ms > now_ms}
            self._prune_at_count = 2 * len(self._seen) + 2
        self._seen[login] = now_ms + 2 * self.ttl_ms
        if self._recorded_ms(login) < now_ms + self.ttl_ms * 3 // 2:
            self._unrecorded.setdefault(login.group, set()).add(login)
            self._schedule()

    def _schedule(self) -> None:
        if self._timer is None and self._unrecorded:
            self._timer = asyncio.get_running_loop().call_later(min(RETRY_S, self.ttl_ms / 4000), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        for group in list(islice(self._unrecorded, MAX_WRITES_PER_RETRY)):
            self._write(group, lambda: None)
        self._schedule()

    def _write(self, group: bytes, then: Callable[[], object], *more: LoginId) -> None:
        """Record the expiry of a group's unrecorded tokens, and of `more`. After a failure, the timer tries again."""
        now_ms = self._time.now_ms
        logins = [each for each in {*self._unrecorded.pop(group, ()), *more} if self._seen.get(each, 0) > now_ms]
        renewed = b"".join(LOGIN.pack(each.digest, self._seen[each]) for each in logins)

        def done(status: int) -> None:
            if status != Status.OK and logins:
                self._unrecorded.setdefault(group, set()).update(logins)
                self._schedule()
            then()

        markers = b"".join(LOGIN.pack(each.marker, self._seen[each]) for each in logins)
        words = [RENEW_LOGINS, b"%d" % now_ms, renewed + markers, group]
        self._commands.write(UNRESTRICTED, CommandRequest([words]), lambda reply: done(reply.status))

    def close(self) -> None:
        """Stop recording."""
        if self._timer is not None:
            self._timer.cancel()
