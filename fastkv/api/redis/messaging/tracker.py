"""One client's tracking options, and the invalidations on their way to it.

Most clients ignore an invalidation of a key whose reply they still await. So from the execution of a request until its
reply, invalidations are *held*. If that takes long, they are sent both early and after the reply.
"""

import secrets
from dataclasses import dataclass, field
from enum import Enum
from typing import Protocol

from fastkv._core.operations import KeyAccess
from fastkv._core.redis.connection.client_state import ClientState
from fastkv._core.redis.connection.redis_connection import RedisConnection
from fastkv._core.redis.encoding.requests import ClientFlag
from fastkv._core.state.changes.changed_keys import find_prefix
from fastkv.api.memory_costs import strings_bytes
from fastkv.api.redis.client_info import ClientInfo
from fastkv.api.redis.messaging.subscriber import Subscriber
from fastkv.api.redis.replies import Push, encode
from fastkv.service.access.principal import Caller

CHANNEL = b"__redis__:invalidate"
MAX_PENDING_KEYS = 1000
"""If more are held, they are sent early, and the whole cache is invalidated after the reply."""
_WRITER, _READER = int(ClientFlag.TRACKED), ClientFlag.TRACKED | ClientFlag.TRACKS_READS


class TrackingMode(Enum):
    """Which keys are tracked."""

    OFF = b"off"
    """Only during an EXEC that may turn tracking on."""
    READS = b""
    OPT_IN = b"optin"
    OPT_OUT = b"optout"
    BROADCAST = b"bcast"


class Client(Protocol):
    """A session."""

    id: int
    info: ClientInfo
    connection: RedisConnection
    state: ClientState
    subscriber: Subscriber

    @property
    def caller(self) -> Caller: ...
    @property
    def is_open(self) -> bool: ...


@dataclass(eq=False, slots=True)
class Tracker:
    """The tracking of one session."""

    client: Client
    id: int = field(default_factory=lambda: secrets.randbits(63) + 1)
    """Names the client in footprints, which all nodes see."""
    mode: TrackingMode = TrackingMode.OFF
    redirect: Client | None = None
    prefixes: tuple[bytes, ...] = ()
    """Sorted. None starts with another, except with the empty one."""
    no_loop: bool = False
    makes_exception: bool = False
    """Whether CLIENT CACHING applies to the next command or transaction."""
    is_changing: bool = False
    """Whether the running transaction contains CLIENT TRACKING or CLIENT CACHING. All its reads are then tracked."""
    is_held: bool = False
    is_overdue: bool = False
    """Whether invalidations have been held since the last periodic check."""
    pending: dict[bytes | None, bool] = field(default_factory=dict)
    """The keys to invalidate, and None for the whole cache; each with whether it has been sent early."""
    permissions: tuple[object, ...] = ()
    """What the client and the receiver may read, as of the last check."""

    @property
    def memory_bytes(self) -> int:
        """The memory of its prefixes and pending keys. The table of tracked keys has a share of its own."""
        return strings_bytes(self.prefixes) + strings_bytes([key for key in self.pending if key])

    @property
    def flags(self) -> int:
        """The `ClientFlag`s of the next request. With BCAST too, only its reads show which changes follow the reply."""
        untracked = TrackingMode.OPT_OUT if self.makes_exception else TrackingMode.OPT_IN
        return _WRITER if self.mode in (TrackingMode.OFF, untracked) and not self.is_changing else _READER

    def prefix_of(self, key: bytes) -> bytes | None:
        """Return the shortest of its prefixes that a key has, or None."""
        return b"" if self.prefixes and not self.prefixes[0] else find_prefix(self.prefixes, key)

    def current_permissions(self) -> tuple[object, ...]:
        """Return what the client and the receiver may read. AUTH or an administrator can change either."""
        return self.client.caller.read_ranges, (self.redirect or self.client).caller.read_ranges

    def check_permissions(self) -> None:
        """Invalidate the whole cache if it may have keys for which the client has lost its read permission."""
        before, self.permissions = self.permissions, self.current_permissions()
        if before != self.permissions:
            self.invalidate_all()

    def invalidate(self, db: int, key: bytes) -> bool:
        """Queue the invalidation of a key. Return False instead if the client or the receiver may not read it."""
        for grants in (self.client.caller.grants, self.redirect.caller.grants if self.redirect else None):
            if grants is not None and not grants.covers(KeyAccess.READS, key, key + b"\0", db):
                self.check_permissions()
                return False
        if len(self.pending) >= MAX_PENDING_KEYS:
            self.send(early=True)
            self.pending = {None: True} if self.is_held else {}
        self.pending[key] = False
        return True

    def invalidate_all(self) -> None:
        """Queue the invalidation of the whole cache, including what any reply in flight will add to it."""
        self.pending[None], self.is_held = False, True

    def hold(self) -> None:
        """Send the invalidations so far, and hold further ones until the client has its replies."""
        self.send()
        self.is_held = True

    def send(self, *, early: bool = False) -> None:
        """Send the pending invalidations unless they are held. With `early`, send the new ones regardless."""
        self.is_held = self.is_held and self.client.connection.is_busy
        self.is_overdue &= self.is_held
        if not self.pending or self.mode is TrackingMode.OFF:
            return
        if not self.is_held:
            keys, self.pending = list(self.pending), {}
            self._push(keys)
        elif early and (keys := [key for key, is_sent in self.pending.items() if not is_sent]):
            self.pending = dict.fromkeys(self.pending, True)
            self._push(keys)

    def _push(self, keys: list[bytes | None]) -> None:
        receiver = self.redirect or self.client
        if receiver is not self.client:
            self.client.connection.push(b"")        # its replies go first
        if not receiver.is_open:
            if self.client.state.protocol == 3:
                self.client.subscriber.send(b"tracking-redir-broken", receiver.id)
        elif receiver.state.protocol == 3 or (receiver.subscriber.is_restricted and self.redirect is not None):
            head = (b"invalidate",) if receiver.state.protocol == 3 else (b"message", CHANNEL)
            messages = [encode(Push((*head, names)), receiver.state.protocol) for names in self._group(keys)]
            receiver.subscriber.push(b"".join(messages))

    def _group(self, keys: list[bytes | None]) -> list[list[bytes] | None]:
        """Split keys into messages as Redis does: one for each prefix, or else for each key."""
        groups: dict[bytes, list[bytes]] = {}
        for key in filter(None, keys):
            prefix = self.prefix_of(key)
            groups.setdefault(key if prefix is None else prefix, []).append(key)
        return [None, *groups.values()] if None in keys else [*groups.values()]
