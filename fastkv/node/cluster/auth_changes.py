"""Changes to users and roles. The leader validates and proposes them, and replies once they are applied."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from fastkv._core.codes import Kind, Status
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.state.shards.slots import Slots
from fastkv.kv.auth import AuthChangeRefusedError, AuthDocument, apply_change
from fastkv.kv.auth_history import SITES, Stamp, deployment_of, has_history, record_change
from fastkv.kv.state_machine import StateMachine
from fastkv.model.capabilities import Capabilities, capabilities_of
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.raft import LEADER, NotLeader, Overloaded, Raft, Transferring
from fastkv.wire.client import CONCURRENT_CHANGE

Deliver = Callable[[int, dict[str, Any]], None]
MAX_TIME_MS = 1 << 53
NOT_FIRST_SHARD = "this cluster cannot change the users and roles of all shards: use shard {!r}; nothing was done"
NOT_UPGRADED = (
    "command rules and hashed passwords need protocol version 12: finish the upgrade of all nodes and shards; nothing "
    "was done"
)
DOCUMENT_SHARE = 32
"""The encoded users, roles and tokens may take this fraction of a request's memory. Decoded, they take far more."""


@dataclass(slots=True)
class _PendingChange:
    index: int
    term: int
    document: bytes
    deadline: int
    deliver: Deliver


@dataclass(slots=True)
class _DeferredChange:
    """A request that waits until the leader can apply it."""

    request: Mapping[str, Any]
    auth_version: int
    """The version of the permissions that authorized the request."""
    deliver: Deliver


class AuthChanges:
    """The leader's pending changes to users and roles."""

    def __init__(self, raft: Raft, machine: StateMachine, guard: AuthGuard, *, timeout_ticks: int) -> None:
        self._raft = raft
        self._machine = machine
        self._guard = guard
        self._timeout_ticks = timeout_ticks
        self._waiting: list[_PendingChange] = []
        self._deferred: list[_DeferredChange] = []
        self._writer = ""
        """Identifies this process in the history of changes. It is random, so that a restore never repeats it."""

    @property
    def busy(self) -> bool:
        """Whether any change is pending."""
        return bool(self._waiting or self._deferred)

    def submit(self, request: Mapping[str, Any], deliver: Deliver, now: int) -> None:
        """Execute a change on the leader, or defer it until its first entry is applied and no request has paused."""
        rules = self._machine.table.auth
        if self._machine.is_pinned or (self._raft.role == LEADER and not self._machine.applied_index):
            self._deferred.append(_DeferredChange(request, rules.version, deliver))
            return
        slots = self._machine.table.slots
        if slots is not None and not self._may_change(slots):
            deliver(Status.MOVED, {"error": NOT_FIRST_SHARD.format(slots.record.first)})
            return
        if not self._guard.is_settled or request.get("if_version", rules.version) != rules.version:
            deliver(Status.CHANGE_REFUSED, {"error": CONCURRENT_CHANGE})
            return
        try:
            before = self._upgraded(AuthDocument.decode(rules.document), request)
            changed = apply_change(before, request)
            document = changed.encode()
        except AuthChangeRefusedError as reason:
            deliver(Status.CHANGE_REFUSED, {"error": str(reason)})
            return
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, {"error": str(error)})
            return
        if changed.needs_protocol_12 and not changed.has_explicit_channels:     # see `_upgraded`
            deliver(Status.UNSUPPORTED, {"error": NOT_UPGRADED})
            return
        limit_bytes = self._machine.limits.memory_bytes // DOCUMENT_SHARE
        if len(document) > limit_bytes and len(document) > len(before.encode()):
            problem = (
                f"the users, roles and tokens would take {len(document):,} bytes, but the limit is {limit_bytes:,}, or "
                f"1/{DOCUMENT_SHARE} of limits.request_memory_bytes: remove some, or raise it; nothing was done"
            )
            deliver(Status.CHANGE_REFUSED, {"error": problem})
            return
        if deployment := self._history_to_keep(slots):
            document = record_change(rules.document, document, deployment, self._stamp(request))
        builder = BatchBuilder()
        builder.append(Kind.ENTRY_RULES, rules.version.to_bytes(8, "little") + document)
        try:
            index, term = self._raft.propose(builder.take())
        except (NotLeader, Transferring):
            deliver(Status.NO_LEADER, {"error": "this node is no longer the leader; nothing was done"})
        except Overloaded:
            deliver(Status.OVERLOADED, {"error": "the cluster is overloaded; nothing was done"})
        else:
            self._guard.proposed(index)
            self._waiting.append(_PendingChange(index, term, document, now + self._timeout_ticks, deliver))

    @property
    def _in_log(self) -> Capabilities:
        """Those of the version in the log. A change follows that entry, so it cannot be committed without it."""
        return capabilities_of(self._raft.membership.version)

    def _upgraded(self, document: AuthDocument, request: Mapping[str, Any]) -> AuthDocument:
        """Add what protocol version 12 records, if every shard keeps it. The receiving node supplies both fields."""
        has_older_shards = self._machine.table.slots is not None and not request.get("are_shards_upgraded")
        if has_older_shards or not self._in_log.explicit_access:
            return document
        is_secured = document.is_secured or bool(request.get("secured"))
        return replace(document.with_explicit_channels(), is_secured=is_secured)

    def _may_change(self, slots: Slots) -> bool:
        """Return whether the other shards would adopt a change. Without a history, they copy only the first shard."""
        record = slots.record
        if slots.is_restored:
            return True
        if slots.is_standby or not record.own.slots:
            return False
        return self._has_history(slots) or record.first == record.own.name

    def _has_history(self, slots: Slots) -> bool:
        return has_history(self._machine.table.auth.document, slots.record.deployment)

    def _history_to_keep(self, slots: Slots | None) -> str:
        """Return the deployment in whose history to record a change; empty if nothing will be merged."""
        if slots is None:
            is_merged = self._raft.membership.has_sites and self._in_log.site_copies
            return (deployment_of(self._machine.table.auth.document) or SITES) if is_merged else ""
        # A restored shard begins no history, which would make old users newer.
        return slots.record.deployment if not slots.is_restored or self._has_history(slots) else ""

    def _stamp(self, request: Mapping[str, Any]) -> Stamp:
        """Return the stamp of a change. The node that has received it supplies `time_ms`."""
        self._writer = self._writer or f"{self._raft.rng.getrandbits(48):012x}"
        time_ms = request.get("time_ms")
        return Stamp(time_ms if type(time_ms) is int and time_ms < MAX_TIME_MS else 0, self._writer)

    def poll(self) -> None:
        """Reply to the changes that were applied, or whose outcome is unknown because the term changed."""
        for waiting in list(self._waiting) if self._waiting else ():
            if self._raft.term != waiting.term:
                lost = "leadership was lost before the change was committed"
                self._complete(waiting, Status.OUTCOME_UNKNOWN, {"error": lost})
            elif waiting.index <= self._machine.applied_index:
                done = self._machine.table.auth.document == waiting.document
                status = Status.OK if done else Status.CHANGE_REFUSED
                self._complete(waiting, status, {} if done else {"error": CONCURRENT_CHANGE})

    def expire(self, now: int) -> None:
        """Start deferred changes, and fail the changes that have timed out. Called each tick."""
        deferred, self._deferred = self._deferred, []
        for item in deferred:
            if self._machine.table.auth.version != item.auth_version:       # its sender may have lost permission
                item.deliver(Status.CHANGE_REFUSED, {"error": CONCURRENT_CHANGE})
            else:
                self.submit(item.request, item.deliver, now)
        for waiting in [waiting for waiting in self._waiting if waiting.deadline <= now]:
            self._complete(waiting, Status.OUTCOME_UNKNOWN, {"error": "timed out waiting for the change to commit"})

    def _complete(self, waiting: _PendingChange, status: int, reply: dict[str, Any]) -> None:
        self._waiting.remove(waiting)
        waiting.deliver(status, reply)

    def stop(self) -> None:
        """Fail all pending changes at shutdown."""
        deferred, self._deferred = self._deferred, []
        for item in deferred:
            item.deliver(Status.NO_LEADER, {"error": "the node is shutting down; nothing was done"})
        for waiting in list(self._waiting):
            self._complete(waiting, Status.OUTCOME_UNKNOWN, {"error": "the node is shutting down; outcome unknown"})
