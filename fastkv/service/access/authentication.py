"""Authenticates connections and keeps each caller's permissions up to date.

On every API, credentials have the form of an HTTP `Authorization` header: a name and password (`wire.credentials`), or
`Bearer` with a token. Verifying a password takes about 50 ms of CPU time and runs on a thread. A verified password is
cached by a keyed hash, so a connection pool pays that cost only once.
"""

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
from typing import Any, NamedTuple

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.frontend.command_rules import CommandRules
from fastkv._core.frontend.denials import admin_denied
from fastkv._core.key_set import KeySet
from fastkv.config import OFF, NodeConfig
from fastkv.config.settings import AuthSettings
from fastkv.kv.auth import ADMIN, AuthDocument, Role, Token, User, changes_of, command_texts
from fastkv.node import NodeState
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.cluster.admin import SubmitAdmin
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.requests.watches import WatchRegistry
from fastkv.service.access.command_catalog import CommandCatalog
from fastkv.service.access.logins import LoginId, Logins, is_login, login_id, user_of
from fastkv.service.access.passwords import find_hash, hash_request, login_in
from fastkv.service.access.principal import UNRESTRICTED, Caller
from fastkv.service.access.rate_limits import RateLimiterRegistry
from fastkv.wire.credentials import SEPARATORS

log = logging.getLogger(__name__)

AuthCallback = Callable[[Caller | None, str], None]
"""Receives (caller, "") on success, or (None, reason) on failure."""

NO_USERS = (
    "this cluster has no users yet: run `fastkv user init NAME` on one of its machines, as root or as the node's user"
)
USERS_NOT_LOADED = "this node has not loaded the cluster's users yet; try again"
BAD_PASSWORD = "invalid user name or password"
BAD_TOKEN = "invalid or expired token"
BUSY = "too many password checks in progress; try again"
RETRYABLE_FAILURES = {USERS_NOT_LOADED: Status.NO_LEADER, BUSY: Status.OVERLOADED}
"""The status for each failure that says nothing about the credentials."""
SPARE_CHECKS = 64
"""A node queues one check for each password of a user, and this many others, so only wrong ones can be refused.

A failed check keeps its place for a while, which limits guessing.
"""
FAILURE_DELAY_S = 0.25
BOOTSTRAP_RETRY_S = 0.1
TOKEN_RECHECK_S = 10.0
"""The longest interval between expiry checks of tokens in use, because a new leader may advance the cluster time."""


class _Login(NamedTuple):
    """A login token, with the stored hash of the password for which it was issued."""

    user: str
    stored: str
    id: LoginId


class _Password(NamedTuple):
    """One password of a user, by its stored hash."""

    user: str
    stored: str


class _AnyPassword(NamedTuple):
    """A user's passwords for as long as they are rotated. It ends if one change replaces or removes all of them."""

    user: str


_Credential = Token | _Login | _Password | _AnyPassword


class _Permissions(NamedTuple):
    """The union of some roles, which all users with these roles share."""

    role: Role
    reads: KeySet
    writes: KeySet
    commands: CommandRules | None
    complete_rights: frozenset[str]


class Authenticator:
    """Authenticates against the users and tokens that this node has applied. Runs on the event loop."""

    def __init__(
        self, node: NodeState, rate_limiters: RateLimiterRegistry, logins: Logins, settings: AuthSettings,
        *, guard: AuthGuard, time: ClusterTime, watches: WatchRegistry, submit: SubmitAdmin, wake: Callable[[], object],
        on_switched: Callable[[], object], catalog: CommandCatalog,
    ) -> None:  # fmt: skip
        self.logins, self._catalog = logins, catalog
        self._settings = settings
        self.enabled = bool(settings.enabled)
        """Whether clients must authenticate."""
        self._on_switched = on_switched
        self.on_reloaded: list[Callable[[], object]] = []
        """Called after `access` was loaded."""
        self.access = AuthDocument()
        self._node, self._guard, self._time, self._watches = node, guard, time, watches
        self._submit, self._wake = submit, wake
        self._rate_limiters = rate_limiters
        self._bootstrap_caller = Caller("", Grants())
        """The caller that may create the first user of a cluster, and nothing else."""
        self._permissions: dict[tuple[str, ...], _Permissions] = {}
        """By the names of the roles."""
        self._stored: set[str] = set()
        """The hashes of all passwords."""
        self._name_lengths: list[int] = []
        self._callers: dict[str, Caller] = {}
        self._token_callers: dict[_Credential, Caller] = {}
        """Each password and token in use has a caller separate from its user's, which is revoked when it ends."""
        self.holders: list[Callable[[], Iterable[Caller]]] = []
        """Each returns callers of open connections, whose login tokens count as being used."""
        self._expiry_timer: asyncio.TimerHandle | None = None
        self.on_revoked: list[Callable[[Caller], object]] = []
        """Called for each caller whose user, password or token is no longer valid."""
        self._secret = os.urandom(32)
        self._verified: dict[bytes, str] = {}
        """The stored hash of each verified password, by the password's keyed hash."""
        self._pending: dict[bytes, list[AuthCallback]] = {}
        """The callbacks waiting for each password check. A browser sends several requests concurrently."""
        self._reserved: dict[str, set[bytes]] = {}
        """For each user, the checks that take no spare place."""
        self._spare: set[bytes] = set()
        self._pool: ThreadPoolExecutor | None = None
        self._load()

    @property
    def version(self) -> int:
        """The version of `access`, for the field `if_version` of a change."""
        return self._guard.version

    @property
    def is_configured(self) -> bool:
        """Whether `auth.enabled` is true, or is unset although the cluster was served with it."""
        return self.access.is_secured if self._settings.enabled is None else self._settings.enabled

    def reload(self) -> bool:
        """Load the applied users and roles, and update all callers. Return whether any client may have lost access."""
        was_enabled = self.enabled
        has_revoked = self._load()
        if self.enabled != was_enabled:
            self._on_switched()
        return has_revoked

    def _load(self) -> bool:
        before = self.access
        stored_before = self._stored
        self.access = AuthDocument.decode(self._guard.document)
        self._stored = {stored for user in self.access.users.values() for stored in user.passwords}
        self._name_lengths = sorted(set(map(len, self.access.users)))
        self._verified = {digest: stored for digest, stored in self._verified.items() if stored in self._stored}
        ends_logins = any(map(self.logins.may_exist_for, stored_before - self._stored))
        if (self.access.roles, self.access.has_explicit_channels) != (before.roles, before.has_explicit_channels):
            self._permissions = {}
        held = {user.roles for user in self.access.users.values()}
        self._permissions = {roles: each for roles, each in self._permissions.items() if roles in held}
        self.loaded_at = time.monotonic()
        self._bootstrap_caller.rights = frozenset() if self.access.users else frozenset({"users"})
        for name in self._callers.keys() - self.access.users.keys():
            self._revoke(self._callers.pop(name))
        replaced = {
            name for name, user in before.users.items()
            if user.passwords and set(user.passwords).isdisjoint(self._passwords_of(name))
        }  # fmt: skip
        ended = self._find_ended(replaced)
        for credential in ended:
            self._revoke(self._token_callers.pop(credential))
        for caller in self._callers.values():
            self._apply_roles(caller)
        for caller in self._token_callers.values():
            _copy_permissions(caller, self._callers[caller.name])
        guard, was_enabled = self._guard, self.enabled
        is_switched_on = self.access.is_required and self._settings.allow_online
        guard.requires_stamp = is_switched_on or self.access.is_secured
        guard.auth_required = self.enabled = is_switched_on or self.is_configured
        for callback in self.on_reloaded:
            callback()
        if ends_logins or replaced or self.enabled != was_enabled:
            return True
        if ended:       # a rotation rejects no request of another client
            self._watches.close()
        return self.access.without_passwords() != before.without_passwords()

    def _find_ended(self, replaced: Container[str]) -> list[_Credential]:
        """Return the credentials in use that are no longer valid. The users in `replaced` have lost all passwords."""
        ended: list[_Credential] = []
        for each in self._token_callers.keys() - self.access.tokens.values():
            if isinstance(each, _AnyPassword):
                is_valid = each.user in self.access.users and each.user not in replaced
            else:
                is_valid = not isinstance(each, Token) and self._is_current_password(each)
            if not is_valid:
                ended.append(each)
        return ended

    def _apply_roles(self, caller: Caller) -> None:
        assert caller.grants is not None, "every user has key permissions"
        roles = self.access.users[caller.name].roles
        if roles not in self._permissions:
            role = self.access.union_of(roles)
            reads, writes = KeySet(role.reads), KeySet(role.writes)
            if not self.access.has_explicit_channels:
                reads, writes = reads.with_implied_channels(), writes.with_implied_channels()
            rules = self.access.rules_of(roles)
            rights = self._catalog.complete_rights(role.rights, rules)
            self._permissions[roles] = _Permissions(role, reads, writes, self._catalog.resolve(rules), rights)
        permissions = self._permissions[roles]
        caller.grants.replace(permissions.reads, permissions.writes, permissions.commands)
        caller.rights = permissions.complete_rights
        caller.partial_rights = permissions.role.rights - permissions.complete_rights
        caller.read_ranges = permissions.role.reads

    def _passwords_of(self, name: str) -> tuple[str, ...]:
        return self.access.users.get(name, User()).passwords

    def _is_current_password(self, login: _Login | _Password) -> bool:
        return login.stored in self._passwords_of(login.user)

    def _revoke(self, caller: Caller) -> None:
        """Remove all permissions from a caller's open connections, even if its name is reused later."""
        _copy_permissions(caller, Caller(caller.name, Grants(caller.name), frozenset(), read_ranges=()))
        caller.revoked = True
        for callback in self.on_revoked:
            callback(caller)

    def _expire_tokens(self) -> None:
        """Revoke the callers of expired tokens, and schedule the next check."""
        self._expiry_timer = None
        held = {caller for holder in self.holders for caller in holder()}
        left_s = {token: self._seconds_left(token, caller in held) for token, caller in self._token_callers.items()}
        if expired := [token for token, seconds in left_s.items() if seconds <= 0]:
            for token in expired:
                del left_s[token]
                self._revoke(self._token_callers.pop(token))
            self._watches.close()      # as after a permission change: authorized clients resume their watches
            self._wake()
        self._check_expiry_within(min(left_s.values(), default=math.inf))

    def _check_expiry_within(self, seconds: float) -> None:
        if seconds == math.inf:
            return
        loop = asyncio.get_running_loop()
        due = loop.time() + min(seconds, TOKEN_RECHECK_S)
        if self._expiry_timer is None or due < self._expiry_timer.when():
            if self._expiry_timer is not None:
                self._expiry_timer.cancel()
            self._expiry_timer = loop.call_at(due, self._expire_tokens)

    def _seconds_left(self, token: _Credential, is_held: bool) -> float:
        """Return the time until a token must be checked again; not positive if it has expired."""
        if isinstance(token, Token):
            return (token.ends_ms - self._time.unix_ms) / 1000 if token.ends_ms > 0 else math.inf
        if not isinstance(token, _Login):
            return math.inf
        if is_held:
            self.logins.use(token.id)
        return self.logins.ttl_ms / 4000 if self.logins.is_valid(token.id) else 0

    def caller_for(self, name: str) -> Caller | None:
        """Return the caller for a user name, or None if the user does not exist."""
        if name not in self.access.users:
            return None
        caller = self._callers.get(name)
        if caller is None:
            caller = self._callers[name] = Caller(name, Grants(name), frozenset(), self._rate_limiters.of(name))
            self._apply_roles(caller)
        return caller

    def authenticate(
        self, credentials: str, certificate_name: str, on_result: AuthCallback, *,
        is_operator: Callable[[], bool] = lambda: False,
    ) -> None:  # fmt: skip
        """Authenticate by credentials or, without any, by the name in the client certificate.

        `is_operator` is slow, and is called only to decide whether the client may create the first user.
        """
        if not self.enabled:
            on_result(UNRESTRICTED, "")
            return
        if not self.access.users:
            # The users may be in log entries that this node has not received or applied yet.
            guard = self._guard
            allowed = not credentials and guard.has_replayed and (bool(certificate_name) or is_operator())
            reason = NO_USERS if self._node.leader and guard.is_settled and guard.has_replayed else USERS_NOT_LOADED
            on_result(self._bootstrap_caller if allowed else None, "" if allowed else reason)
            return
        if (credentials or certificate_name) and not self._guard.has_replayed:
            on_result = partial(_fail_as_not_loaded, on_result)     # the rest of the log may make them valid
        scheme, _, credential = credentials.partition(" ")
        if not credentials:
            caller = self.caller_for(certificate_name) if certificate_name else None
            on_result(caller, "" if caller else "authentication required: pass a user and password, or a token")
        elif is_login(credentials):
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
        if token is None or not matches or 0 < token.ends_ms <= self._time.unix_ms:
            return None
        return self._caller_for_token(token)

    def issue_login_token(self, name: str, password: str, done: Callable[[str], object]) -> None:
        """Pass `done` a token for a user who has just authenticated with `password`."""
        self.logins.issue(name, self._verified[self._digest(name, password)], done)

    def _by_login_token(self, credential: str, on_result: AuthCallback) -> None:
        name = user_of(credential)
        for stored in self._passwords_of(name):
            login = _Login(name, stored, login_id(credential, stored))
            if self.logins.is_valid(login.id):
                self.logins.use(login.id)
                on_result(self._caller_for_token(login), "")
                return
        on_result(None, BAD_TOKEN)

    def _caller_for_token(self, token: _Credential) -> Caller | None:
        caller = self._token_callers.get(token)
        if caller is None and (user := self.caller_for(token.user)) is not None:
            caller = self._token_callers[token] = Caller(user.name, Grants(user.name), frozenset(), user.rate_limiter)
            caller.has_password = isinstance(token, _Password)
            _copy_permissions(caller, user)
            self._check_expiry_within(self._seconds_left(token, is_held=False))
        return caller

    def log_in(self, credentials: str, on_result: AuthCallback) -> None:
        """Authenticate by a name and a password, even if clients do not have to."""
        scheme, _, credential = credentials.partition(" ")
        self._by_password(credential.strip(), SEPARATORS[scheme.lower()], on_result)

    def outlive_rotation(self, caller: Caller) -> Caller:
        """Return the caller for a Redis connection, which stays valid if its password is removed but another stays."""
        if caller.has_password and not caller.revoked:
            return self._caller_for_token(_AnyPassword(caller.name)) or caller
        return caller

    def _by_password(self, credential: str, separator: str, on_result: AuthCallback) -> None:
        candidates = split_credentials(credential, separator, self.access.users, self._name_lengths)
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
        return self._verified.get(digest) in self._passwords_of(name)

    def _check_password(self, name: str, password: str, on_result: AuthCallback) -> None:
        digest = self._digest(name, password)
        if self._is_verified(name, digest):
            on_result(self._caller_for_token(_Password(name, self._verified[digest])), "")
        elif digest in self._pending:
            self._pending[digest].append(on_result)
        elif not self._take_place(name, digest):
            on_result(None, BUSY)
        else:
            self._pending[digest] = [on_result]
            hashes = self._passwords_of(name)
            checked = self._on_thread(partial(find_hash, hashes or ("",), password))
            checked.add_done_callback(partial(self._on_verified, name, password, hashes))

    def _take_place(self, name: str, digest: bytes) -> bool:
        """Take a place in the queue of checks, and return whether there was one."""
        if len(self._reserved.get(name, ())) < len(self._passwords_of(name)):
            self._reserved.setdefault(name, set()).add(digest)
        elif len(self._spare) < SPARE_CHECKS:
            self._spare.add(digest)
        else:
            return False
        return True

    def _finish_check(self, name: str, digest: bytes) -> list[AuthCallback]:
        """Free a check's place, and return its callbacks."""
        self._spare.discard(digest)
        self._reserved.get(name, set()).discard(digest)
        if not self._reserved.get(name):
            self._reserved.pop(name, None)
        return self._pending.pop(digest)

    def _on_verified(self, name: str, password: str, hashes: tuple[str, ...], done: asyncio.Future[str]) -> None:
        digest = self._digest(name, password)
        current = self._passwords_of(name)
        if not done.cancelled() and isinstance(done.exception(), MemoryError):
            log.warning("cannot check a password: %s; raise the node's memory limit", done.exception())
            self._notify(name, digest, None, BUSY)
        elif not done.cancelled() and done.result() in current:
            self._verified[digest] = done.result()
            self._notify(name, digest, self._caller_for_token(_Password(name, done.result())), "")
        elif not done.cancelled() and not set(current) <= set(hashes):
            for on_result in self._finish_check(name, digest):     # a new hash may be of this password
                self._check_password(name, password, on_result)
        else:
            asyncio.get_running_loop().call_later(FAILURE_DELAY_S, self._notify, name, digest, None, BAD_PASSWORD)

    def _notify(self, name: str, digest: bytes, caller: Caller | None, reason: str) -> None:
        for on_result in self._finish_check(name, digest):
            on_result(caller, reason)

    def admin(self, caller: Caller, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        """Submit a change of users, roles or tokens, replacing any password with its hash."""
        first = request.pop("first", None)
        request = {**request, "secured": bool(self._settings.enabled)}
        if first and self.access.users:
            deliver(Status.CHANGE_REFUSED, {"error": "the cluster already has users; only an admin can add more"})
            return
        try:
            names = {login.name for login in filter(None, map(login_in, changes_of(request)))}
            rules = [text for change in changes_of(request) for text in command_texts(change)]
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, {"error": str(error)})
            return
        for problem in filter(None, map(self._catalog.find_problem, rules)):
            deliver(Status.CHANGE_REFUSED, {"error": problem})
            return
        if not names:
            self._submit(request, deliver)
            return
        hashes = {name: self._passwords_of(name) for name in names}

        def hashed(done: asyncio.Future[dict[str, Any]]) -> None:
            if done.cancelled():
                deliver(Status.SHUTTING_DOWN, {"error": "the node is shutting down; nothing was done"})
            elif error := done.exception():
                deliver(Status.OVERLOADED, {"error": f"cannot hash the password: {error}; nothing was done"})
            elif not caller.has_permission("users"):       # permissions changed during the hashing
                deliver(Status.PERMISSION_DENIED, {"error": admin_denied(caller, "users").decode()})
            elif any(self._passwords_of(name) != hashes[name] for name in names):
                self.admin(caller, request, deliver)
            elif "set" in request:
                self._submit(done.result(), deliver)
            else:       # the leader may know another hash of this password, which would survive its removal
                self._submit({"if_version": self.version, **done.result()}, deliver)

        self._on_thread(partial(hash_request, request, hashes)).add_done_callback(hashed)

    def bootstrap_admin(self, path: str) -> None:
        """On the leader of a cluster without users, create the administrator from the file at `path`.

        If there is no such file, log how to create the first user. In both cases, wait until the entries of earlier
        leaders are applied, because they may contain users.
        """
        guard = self._guard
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
            self._on_thread(partial(read_first_line, path)).add_done_callback(read)

    def _on_thread[T](self, work: Callable[[], T]) -> asyncio.Future[T]:
        self._pool = self._pool or ThreadPoolExecutor(1, "passwords")
        return asyncio.get_running_loop().run_in_executor(self._pool, work)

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


def _copy_permissions(caller: Caller, source: Caller) -> None:
    assert caller.grants is not None, "every user has key permissions"
    assert source.grants is not None, "every user has key permissions"
    caller.grants.copy_from(source.grants)
    caller.rights = source.rights
    caller.partial_rights = source.partial_rights
    caller.read_ranges = source.read_ranges


def split_credentials(
    credential: str, separator: str, users: Container[str], name_lengths: Iterable[int]
) -> list[tuple[str, str]]:
    """Return each (name, password) that the text after the scheme can mean, or nothing if it is malformed.

    If it names none of `users`, return one pair anyway, so that an unknown user is not rejected faster. Only their
    `name_lengths` are tried, because a split at every separator would take quadratic time.
    """
    try:
        text = b64decode(credential, validate=True).decode()
    except ValueError:      # invalid ASCII, Base64 or UTF-8
        return []
    ends = [at for at in name_lengths if text.startswith(separator, at) and text[:at] in users]
    candidates = [(text[:at], text[at + 1 :]) for at in ends]
    first = text.find(separator)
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
