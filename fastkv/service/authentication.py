"""Authenticates connections and keeps each caller's permissions up to date.

On every API, credentials have the form of an HTTP `Authorization` header: a name and password (`wire.credentials`), or
`Bearer` with a token. Verifying a password takes about 50 ms of CPU time and runs on a thread. A verified password is
cached by a keyed hash, so a connection pool pays that cost only once.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import logging
import math
import os
import time
from base64 import b64decode
from collections.abc import Callable, Container, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple, TypeVar

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.frontend.denials import admin_denied
from fastkv.config import OFF, NodeConfig
from fastkv.config.settings import AuthSettings
from fastkv.kv.auth import ADMIN, MAX_NAME_BYTES, AuthDocument, Role, Token, User
from fastkv.node import Node
from fastkv.service.logins import PREFIX, Logins, digest_of, user_of
from fastkv.service.principal import UNRESTRICTED, Caller
from fastkv.service.rate_limits import RateLimiterRegistry
from fastkv.service.upgrade import legacy_logins
from fastkv.wire.credentials import SEPARATORS

log = logging.getLogger(__name__)

T = TypeVar("T")

AuthCallback = Callable[[Caller | None, str], None]
"""Receives (caller, "") on success, or (None, reason) on failure."""

NO_USERS = "this cluster has no users yet: run `fastkv user init NAME` on one of its machines to create the first"
USERS_NOT_LOADED = "this node has not loaded the cluster's users yet; try again"
BAD_PASSWORD = "invalid user name or password"
BAD_TOKEN = "invalid or expired token"
BUSY = "too many password checks in progress; try again"
RETRYABLE_FAILURES = {USERS_NOT_LOADED: Status.NO_LEADER, BUSY: Status.OVERLOADED}
"""The status for each failure that says nothing about the credentials."""
MAX_PENDING_CHECKS = 64
"""The maximum number of pending password checks. A failed check keeps its slot for a while, which limits guessing."""
FAILURE_DELAY_S = 0.25
BOOTSTRAP_RETRY_S = 0.1
TOKEN_RECHECK_S = 10.0
"""The longest interval between expiry checks of tokens in use, because a new leader may advance the cluster time."""


class _Login(NamedTuple):
    """A login token, with the stored hash of the password for which it was issued."""

    user: str
    stored: str
    digest: bytes


class Authenticator:
    """Authenticates against the users and tokens that this node has applied. Runs on the event loop."""

    def __init__(self, node: Node, rate_limiters: RateLimiterRegistry, logins: Logins, settings: AuthSettings) -> None:
        self.logins = logins
        self._settings = settings
        self.enabled = settings.enabled
        """Whether clients must authenticate."""
        self.on_switched: list[Callable[[], object]] = []
        """Called after `enabled` has changed."""
        self.access = AuthDocument()
        self._node = node
        self._rate_limiters = rate_limiters
        self._bootstrap_caller = Caller("", Grants())
        """The caller that may create the first user of a cluster, and nothing else."""
        self._callers: dict[str, Caller] = {}
        self._token_callers: dict[Token | _Login, Caller] = {}
        """Each token in use has a caller separate from its user's, which is revoked when the token expires."""
        self.holders: list[Callable[[], Iterable[Caller]]] = []
        """Each returns callers of open connections, whose login tokens count as being used."""
        self._expiry_timer: asyncio.TimerHandle | None = None
        self.on_revoked: list[Callable[[Caller], object]] = []
        """Called for each caller whose user or token is no longer valid."""
        self._secret = os.urandom(32)
        self._verified: dict[bytes, str] = {}
        """The stored hash of each verified password, by the password's keyed hash."""
        self._pending: dict[bytes, list[AuthCallback]] = {}
        """The callbacks waiting for each password check. A browser sends several requests concurrently."""
        self._pool: ThreadPoolExecutor | None = None
        node.guard.on_auth_change = self.reload
        self.reload()

    def reload(self) -> None:
        """Load the applied users and roles, and update the permissions of all callers."""
        self.access = AuthDocument.decode(self._node.guard.document)
        self.loaded_at = time.monotonic()
        self._bootstrap_caller.rights = frozenset() if self.access.users else frozenset({"users"})
        for name in self._callers.keys() - self.access.users.keys():
            self._revoke(self._callers.pop(name))
        for token in self._token_callers.keys() - self.access.tokens.values():
            if not (isinstance(token, _Login) and self._is_current_password(token)):
                self._revoke(self._token_callers.pop(token))
        for caller in (*self._callers.values(), *self._token_callers.values()):
            _apply_role(caller, self.access.effective_role(caller.name))
        guard, was_enabled = self._node.guard, self.enabled
        guard.requires_stamp = self.access.is_required and self._settings.allow_online
        guard.auth_required = self.enabled = self._settings.enabled or guard.requires_stamp
        for callback in self.on_switched if self.enabled != was_enabled else ():
            callback()

    def _is_current_password(self, login: _Login) -> bool:
        user = self.access.users.get(login.user)
        return user is not None and user.password == login.stored

    def _revoke(self, caller: Caller) -> None:
        """Remove all permissions from a caller's open connections, even if its name is reused later."""
        _apply_role(caller, Role())
        caller.revoked = True
        for callback in self.on_revoked:
            callback(caller)

    def _expire_tokens(self) -> None:
        """Revoke the callers of expired tokens, and schedule the next check."""
        if self._expiry_timer is not None:
            self._expiry_timer.cancel()
        held = {caller for holder in self.holders for caller in holder()}
        left_s = {token: self._seconds_left(token, caller in held) for token, caller in self._token_callers.items()}
        if expired := [token for token, seconds in left_s.items() if seconds <= 0]:
            for token in expired:
                del left_s[token]
                self._revoke(self._token_callers.pop(token))
            self._node.watches.close()      # as after a permission change: authorized clients resume their watches
            self._node.ingress.request_wake()
        if delays_s := [min(seconds, TOKEN_RECHECK_S) for seconds in left_s.values() if seconds < math.inf]:
            self._expiry_timer = asyncio.get_running_loop().call_later(min(delays_s), self._expire_tokens)

    def _seconds_left(self, token: Token | _Login, is_held: bool) -> float:
        """Return the time until a token must be checked again; not positive if it has expired."""
        if isinstance(token, Token):
            return (token.ends_ms - self._node.time.unix_ms) / 1000 if token.ends_ms > 0 else math.inf
        if is_held:
            self.logins.use(token.digest)
        return self.logins.ttl_ms / 4000 if self.logins.is_valid(token.digest) else 0

    def caller_for(self, name: str) -> Caller | None:
        """Return the caller for a user name, or None if the user does not exist."""
        if name not in self.access.users:
            return None
        caller = self._callers.get(name)
        if caller is None:
            caller = self._callers[name] = Caller(name, Grants(name), frozenset(), self._rate_limiters.of(name))
            _apply_role(caller, self.access.effective_role(name))
        return caller

    def authenticate(
        self, credentials: str, certificate_name: str, on_result: AuthCallback, *, is_local: bool = False
    ) -> None:
        """Authenticate by credentials or, without any, by the name in the client certificate."""
        if not self.enabled:
            on_result(UNRESTRICTED, "")
            return
        if not self.access.users:
            # The users may be in log entries that this node has not received or applied yet.
            guard = self._node.guard
            allowed = (is_local or bool(certificate_name)) and not credentials and guard.has_replayed
            reason = NO_USERS if self._node.leader and guard.is_settled and guard.has_replayed else USERS_NOT_LOADED
            on_result(self._bootstrap_caller if allowed else None, "" if allowed else reason)
            return
        if (credentials or certificate_name) and not self._node.guard.has_replayed:
            on_result = partial(_fail_as_not_loaded, on_result)     # the rest of the log may make them valid
        scheme, _, credential = credentials.partition(" ")
        if not credentials:
            caller = self.caller_for(certificate_name) if certificate_name else None
            on_result(caller, "" if caller else "authentication required: pass a user and password, or a token")
        elif scheme.lower() == "bearer" and credential.strip().startswith(PREFIX):
            self._by_login_token(credential.strip(), on_result)
        elif scheme.lower() == "bearer":
            caller = self._by_token(credential.strip())
            on_result(caller, "" if caller else BAD_TOKEN)
        elif scheme.lower() in SEPARATORS:
            self._by_password(credential.strip(), SEPARATORS[scheme.lower()], on_result)
        else:
            on_result(None, "unsupported authentication scheme: expected `Basic` or `Bearer`")

    def _by_token(self, credential: str) -> Caller | None:
        name, _, secret = credential.partition(".")
        token = self.access.tokens.get(name)
        matches = hmac.compare_digest(hash_token(secret), token.sha256 if token else "")
        if token is None or not matches or 0 < token.ends_ms <= self._node.time.unix_ms:
            return None
        return self._caller_for_token(token)

    def issue_login_token(self, name: str, password: str, done: Callable[[str], object]) -> None:
        """Pass `done` a token for a user who has just authenticated with `password`."""
        stored = self.access.users[name].password
        if self.logins.are_supported:
            self.logins.issue(name, stored, done)
        else:
            done(legacy_logins.issue(name, password, stored, self._node.time.now_ms))

    def _by_login_token(self, credential: str, on_result: AuthCallback) -> None:
        name = user_of(credential)
        stored = self.access.users.get(name, User()).password
        login = _Login(name, stored, digest_of(credential, stored))

        def accept() -> None:
            self.logins.use(login.digest)
            on_result(self._caller_for_token(login), "")

        def on_verified(caller: Caller | None, reason: str) -> None:
            if caller is not None and self._is_current_password(login):
                accept()
            else:
                on_result(None, BUSY if reason == BUSY else BAD_TOKEN)

        if stored and self.logins.is_valid(login.digest):
            accept()
        elif stored and (content := legacy_logins.decrypt(credential, stored)) and self._node.time.now_ms < content[1]:
            self._check_password(name, content[0], on_verified)
        else:
            on_result(None, BAD_TOKEN)

    def _caller_for_token(self, token: Token | _Login) -> Caller | None:
        caller = self._token_callers.get(token)
        if caller is None and (user := self.caller_for(token.user)) is not None:
            caller = self._token_callers[token] = Caller(user.name, Grants(user.name), frozenset(), user.rate_limiter)
            _apply_role(caller, self.access.effective_role(user.name))
            self._expire_tokens()
        return caller

    def _by_password(self, credential: str, separator: str, on_result: AuthCallback) -> None:
        candidates = split_credentials(credential, separator, self.access.users)
        if not candidates:
            on_result(None, "invalid `Basic` credentials: expected the Base64 encoding of NAME:PASSWORD")
        elif len(candidates) == 1:
            self._check_password(*candidates[0], on_result)
        else:
            verified = [each for each in candidates if self._is_verified(each[0], self._digest(*each))]
            self._check_each(verified or candidates, on_result)

    def _check_each(self, candidates: list[tuple[str, str]], on_result: AuthCallback) -> None:
        """Check pairs of a name and a password until one is valid."""

        def on_checked(caller: Caller | None, reason: str) -> None:
            if reason == BAD_PASSWORD and len(candidates) > 1:
                self._check_each(candidates[1:], on_result)
            else:
                on_result(caller, reason)

        self._check_password(*candidates[0], on_checked)

    def _digest(self, name: str, password: str) -> bytes:
        return hmac.digest(self._secret, f"{len(name)}:{name}{password}".encode(), "sha256")

    def _is_verified(self, name: str, digest: bytes) -> bool:
        user, verified = self.access.users.get(name), self._verified.get(digest)
        return user is not None and verified is not None and hmac.compare_digest(verified, user.password)

    def _check_password(self, name: str, password: str, on_result: AuthCallback) -> None:
        digest = self._digest(name, password)
        if self._is_verified(name, digest):
            on_result(self.caller_for(name), "")
        elif digest in self._pending:
            self._pending[digest].append(on_result)
        elif len(self._pending) >= MAX_PENDING_CHECKS:
            on_result(None, BUSY)
        else:
            self._pending[digest] = [on_result]
            stored = self.access.users.get(name, User()).password
            checked = self._on_thread(verify_password, stored, password)
            checked.add_done_callback(lambda done: self._on_verified(name, password, stored, digest, done))

    def _on_verified(self, name: str, password: str, stored: str, digest: bytes, done: asyncio.Future[bool]) -> None:
        user = self.access.users.get(name)
        if not done.cancelled() and isinstance(done.exception(), MemoryError):
            log.warning("cannot check a password: %s; raise the node's memory limit", done.exception())
            self._notify(digest, None, BUSY)
        elif not done.cancelled() and user is not None and user.password != stored:
            for on_result in self._pending.pop(digest):     # the new hash may be of the same password
                self._check_password(name, password, on_result)
        elif not done.cancelled() and done.result() and user is not None:
            self._verified[digest] = stored
            self._notify(digest, self.caller_for(name), "")
        else:
            asyncio.get_running_loop().call_later(FAILURE_DELAY_S, self._notify, digest, None, BAD_PASSWORD)

    def _notify(self, digest: bytes, caller: Caller | None, reason: str) -> None:
        for on_result in self._pending.pop(digest):
            on_result(caller, reason)

    def admin(self, caller: Caller, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        """Submit a change of users, roles or tokens, replacing any password with its hash."""
        first = request.pop("first", None)
        if first and self.access.users:
            deliver(Status.CHANGE_REFUSED, {"error": "the cluster already has users; only an admin can add more"})
            return
        password = request.get("password")
        if not password or not isinstance(password, str):
            self._node.admin(request, deliver)
            return

        def hashed(done: asyncio.Future[str]) -> None:
            if done.cancelled():
                deliver(Status.SHUTTING_DOWN, {"error": "the node is shutting down; nothing was done"})
            elif error := done.exception():
                deliver(Status.OVERLOADED, {"error": f"cannot hash the password: {error}; nothing was done"})
            elif not caller.has_permission("users"):       # permissions changed during the hashing
                deliver(Status.PERMISSION_DENIED, {"error": admin_denied(caller, "users").decode()})
            else:
                self._node.admin({**request, "password": done.result()}, deliver)

        self._on_thread(hash_password, password).add_done_callback(hashed)

    def bootstrap_admin(self, path: str) -> None:
        """On the leader of a cluster without users, create the administrator from the file at `path`.

        If there is no such file, log how to create the first user. In both cases, wait until the entries of earlier
        leaders are applied, because they may contain users.
        """
        guard = self._node.guard
        if not self.enabled or self.access.users or not guard.is_leader:
            return
        retry = partial(asyncio.get_running_loop().call_later, BOOTSTRAP_RETRY_S, self.bootstrap_admin, path)
        if not guard.is_settled:
            retry()
            return

        def done(status: int, response: dict[str, Any]) -> None:
            if status == Status.OK:
                log.info("created the initial administrator from %s", path)
            elif status == Status.INVALID_REQUEST:
                log.error("auth.admin_file %s: cannot create the user: %s", path, response["error"])
            else:
                retry()

        def read(reading: asyncio.Future[str]) -> None:
            if reading.cancelled():
                return
            if isinstance(reading.exception(), FileNotFoundError):
                log.warning("%s", NO_USERS)
            elif reading.exception() is not None:
                log.error("cannot read auth.admin_file, so no client can authenticate: %s", reading.exception())
            else:
                name, _, password = reading.result().partition(":")
                if password:
                    user = {"set": "user", "name": name, "password": password, "roles": [ADMIN]}
                    self.admin(self._bootstrap_caller, {"do": "rules", **user}, done)
                else:
                    log.error("auth.admin_file: the first line of %s must be NAME:PASSWORD", path)

        if path == OFF:
            log.warning("%s", NO_USERS)
        else:
            self._on_thread(read_first_line, path).add_done_callback(read)

    def _on_thread(self, work: Callable[..., T], *arguments: str) -> asyncio.Future[T]:
        self._pool = self._pool or ThreadPoolExecutor(1, "passwords")
        return asyncio.get_running_loop().run_in_executor(self._pool, work, *arguments)

    def renew_rate_limiters(self) -> None:
        """Give each caller its user's limiter again, after the limits have changed."""
        for caller in (*self._callers.values(), *self._token_callers.values()):
            caller.rate_limiter = self._rate_limiters.of(caller.name)

    def close(self) -> None:
        """Stop checking passwords and token expiry."""
        self.logins.close()
        if self._expiry_timer is not None:
            self._expiry_timer.cancel()
        if self._pool is not None:
            self._pool.shutdown(wait=False, cancel_futures=True)


def _fail_as_not_loaded(on_result: AuthCallback, caller: Caller | None, reason: str) -> None:
    on_result(caller, reason and USERS_NOT_LOADED)


def _apply_role(caller: Caller, role: Role) -> None:
    assert caller.grants is not None, "every user has key permissions"
    caller.grants.replace(role.reads, role.writes)
    caller.rights, caller.read_ranges = role.rights, role.reads


def split_credentials(credential: str, separator: str, users: Container[str]) -> list[tuple[str, str]]:
    """Return each (name, password) that the text after the scheme can mean, or nothing if it is malformed.

    If it names none of `users`, return one pair anyway, so that an unknown user is not rejected faster.
    """
    try:
        text = b64decode(credential, validate=True).decode()
    except ValueError:      # invalid ASCII, Base64 or UTF-8
        return []
    candidates = []
    at = first = text.find(separator)
    while 0 <= at <= MAX_NAME_BYTES:
        if text[:at] in users:
            candidates.append((text[:at], text[at + 1 :]))
        at = text.find(separator, at + 1)
    return candidates if candidates or first < 0 else [(text[:first], text[first + 1 :])]


def login_example(config: NodeConfig) -> str:
    """Return an example command that authenticates to this node, for the startup log."""
    authority = "system" if config.tls.ca == OFF else config.tls.ca
    encrypted = f" --ca {authority}" if config.tls.enabled else ""
    return f"FASTKV_USER=NAME fastkv cluster status --endpoints {config.cluster.nodes[config.node_id].raft}{encrypted}"


def hash_token(secret: str) -> str:
    """Return the stored form of a token's secret."""
    return hashlib.sha256(secret.encode()).hexdigest()


def read_first_line(path: str) -> str:
    """Return the first line of a file, without the line ending."""
    try:
        with open(path, encoding="utf-8") as file:
            return file.readline().rstrip("\r\n")
    except UnicodeDecodeError:      # its message quotes a byte of the password
        raise ValueError(f"{path} is not valid UTF-8") from None


def hash_password(password: str) -> str:
    """Return the stored form of a password. This is slow, so call it on a thread."""
    from argon2 import PasswordHasher

    return PasswordHasher().hash(password)


def verify_password(stored: str, password: str) -> bool:
    """Return whether a password matches a hash. This is slow, so call it on a thread.

    An empty hash never matches but still costs a check, so that unknown users are not rejected faster.
    """
    from argon2 import PasswordHasher
    from argon2.exceptions import Argon2Error, InvalidHashError

    hasher = PasswordHasher()
    try:
        return hasher.verify(stored or hasher.hash(password), password) and bool(stored)
    except (Argon2Error, InvalidHashError) as error:
        if str(error) in ("Memory allocation error", "Threading failure"):      # the password may well be right
            raise MemoryError(f"Argon2 is out of memory ({error})") from error
        return False
