"""A change to a role that names a database waits for the protocol version that supports it."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from fastkv._core.codes import DATABASE_MIN_VERSION, Status
from fastkv.node.cluster.auth_changes import AuthChanges

TIMEOUT_TICKS = 100


class Leader:
    """A leader at the previous protocol version, which has received such a change."""

    def __init__(self) -> None:
        self.proposals: list[object] = []
        self.replies: list[int] = []
        self.membership = SimpleNamespace(version=DATABASE_MIN_VERSION - 1)
        self.auth = SimpleNamespace(version=1, document=b"")
        raft: Any = SimpleNamespace(membership=self.membership, propose=self._propose)
        machine: Any = SimpleNamespace(table=SimpleNamespace(auth=self.auth), is_pinned=False)
        guard: Any = SimpleNamespace(is_settled=True, proposed=lambda index: None)
        self.changes = AuthChanges(raft, machine, guard, timeout_ticks=TIMEOUT_TICKS)
        request = {"set": "role", "name": "cache", "write": [{"keys": "*", "db": 1}]}
        self.changes.submit(request, lambda status, reply: self.replies.append(status), 0)

    def _propose(self, batch: object) -> tuple[int, int]:
        self.proposals.append(batch)
        return len(self.proposals), 1


def test_the_change_is_proposed_once_the_version_is_raised() -> None:
    leader = Leader()
    leader.changes.expire(1)
    assert (leader.proposals, leader.replies) == ([], [])
    leader.membership.version = DATABASE_MIN_VERSION
    leader.changes.expire(2)
    assert (len(leader.proposals), leader.replies) == (1, [])


def test_the_change_is_refused_before_a_forwarding_node_times_out() -> None:
    leader = Leader()
    leader.changes.expire(TIMEOUT_TICKS - 1)
    assert (leader.proposals, leader.replies) == ([], [Status.UNSUPPORTED])


def test_the_change_is_refused_if_permissions_changed_while_it_waited() -> None:
    leader = Leader()
    leader.auth.version += 1
    leader.membership.version = DATABASE_MIN_VERSION
    leader.changes.expire(1)
    assert (leader.proposals, leader.replies) == ([], [Status.CHANGE_REFUSED])
