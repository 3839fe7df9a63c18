"""Prevents a request that was authorized under old permissions from executing after they have changed.

A node authorizes requests on admission, using the auth state that it has applied. That state may change before a write
reaches the log or a read is served. So when a node applies an auth change, it rejects its queued requests as not done,
and clients retry.

A forwarded write carries a *stamp* of the auth version that authorized it. The leader accepts the write only if the
stamp matches its own version and its log has no unapplied auth change. The log order then determines which permissions
apply to each write. Admin requests carry the same stamp.

A change that revokes nothing from an authenticated client, such as a new password, rejects no request. The stamps from
before it stay valid.
"""

from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv.kv.state_machine import StateMachine
from fastkv.raft import LEADER, Raft

MAX_STAMP = 0xFFFF
"""A stamp must fit the 16-bit code of a frame, in which 0 means no stamp."""
MAX_EQUIVALENT_STAMPS = 1024
OUTDATED_STAMP = Status.PERMISSION_DENIED
"""The leader's reply to forwarded writes whose stamp it rejects. Without `outdated_stamp_reply`, it is OVERLOADED."""


class AuthGuard:
    """Tracks the auth version for proposing and forwarding. `auth_required` is true if callers must authenticate."""

    def __init__(self, raft: Raft, machine: StateMachine, on_auth_change: Callable[[], bool]) -> None:
        self.auth_required = False
        self.requires_stamp = False
        """Whether the log has turned authentication on, so that a node without a stamp has merely not applied that.

        A node that has applied it stamps its requests even with `auth.enabled: false`.
        """
        self._raft = raft
        self._machine = machine
        self._unsettled_until_index = 0
        self._recovered_index = raft.log.last_index
        self._on_auth_change = on_auth_change
        self._loaded_version = machine.table.auth.version
        self._equivalent_stamps = 0
        """The number of versions before `_loaded_version` that had the same permissions."""

    @property
    def document(self) -> bytes:
        """The encoded users and roles; see `kv.auth`."""
        return self._machine.table.auth.document

    @property
    def version(self) -> int:
        """The version of `document`."""
        return self._machine.table.auth.version

    @property
    def is_leader(self) -> bool:
        """Whether this node considers itself the leader."""
        return self._raft.role == LEADER

    @property
    def is_stamping(self) -> bool:
        """Whether this node's requests carry a stamp."""
        return self.auth_required or self.requires_stamp

    @property
    def stamp(self) -> int:
        """The stamp of the applied auth version, or 0 unless `is_stamping`."""
        return self._machine.table.auth.version % MAX_STAMP + 1 if self.is_stamping else 0

    def load_change(self) -> bool:
        """Handle an applied change or snapshot, and return whether the requests in flight must be rejected."""
        version = self._machine.table.auth.version
        is_next = version == self._loaded_version + 1       # skipped versions may have had any permissions
        earlier = self._equivalent_stamps
        self._loaded_version = version
        self._equivalent_stamps = 0
        if self._on_auth_change() or not is_next:
            return True
        self._equivalent_stamps = min(earlier + 1, MAX_EQUIVALENT_STAMPS)
        return False

    def on_become_leader(self) -> None:
        """Treat the auth state as unsettled until the previous leaders' entries, which may change it, are applied."""
        self._unsettled_until_index = self._raft.log.last_index

    def proposed(self, index: int) -> None:
        """Treat the auth state as unsettled until entry `index` is applied."""
        self._unsettled_until_index = index

    @property
    def is_settled(self) -> bool:
        """Whether every log entry that may change the auth state is applied."""
        return self._machine.applied_index >= self._unsettled_until_index

    @property
    def has_replayed(self) -> bool:
        """Whether the log that this node started with is applied. Until then, it may contain newer permissions."""
        return self._machine.applied_index >= min(self._recovered_index, self._raft.log.last_index)

    def accepts(self, stamp: int) -> bool:
        """Return whether a stamp matches the current auth version. Meaningful only while `is_settled`."""
        return self._is_equivalent(stamp) if stamp else not self.requires_stamp

    def is_current(self, stamp: int) -> bool:
        """Return whether a request that this node has stamped still has the permissions that it was authorized with."""
        return self._is_equivalent(stamp) if stamp and self.is_stamping else stamp == self.stamp

    def _is_equivalent(self, stamp: int) -> bool:
        version = self._machine.table.auth.version
        age = (version + 1 - stamp) % MAX_STAMP
        return age == 0 or (version == self._loaded_version and age <= self._equivalent_stamps)
