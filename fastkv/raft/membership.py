"""Who belongs to the cluster, as an entry of the log says it (thesis chapter 4).

Voters decide; learners are sent the log and decide nothing, so that a new member does not cost availability while it
catches up (4.2.1). While the voters change there are two sets of them, `voters` and `outgoing`, and every decision
needs a majority of each (joint consensus, 4.3): at no moment are there two disjoint majorities, whichever members know
of the change.

A `Membership` is a value. `plan` makes the next one from it, or says why it cannot; `Raft` says when that may be
proposed. An entry takes effect as soon as it is in a member's log, committed or not (4.1), and is undone where it is
truncated.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass, replace

MAX_REMOVED_DISKS = 64
"""How many removed members' disks are remembered. A removed member that comes back is told why nobody talks to it."""
MAX_MEMBERS = 64


class ChangeRefused(Exception):
    """The change of members or leadership is not possible now; the text says why. Nothing has changed."""


@dataclass(frozen=True, slots=True)
class Member:
    """One node. Addresses mean nothing to consensus; they travel with it so that every node learns them."""

    node_id: str
    raft: str = ""
    """host:port of the raw-TCP port."""
    http: str = ""
    disk: int = 0
    """A random number from when the node's data directory was made; 0 until it is known. A node with another disk is
    another node, whatever its id: it does not have the entries that this member has acknowledged."""
    promote: bool = False
    """A learner that becomes a voter once it has caught up."""
    replaces: str = ""
    """The voter that leaves in the same step as this learner becomes one."""


@dataclass(frozen=True, slots=True)
class Membership:
    """Voters and learners. All tuples are sorted, so that equal memberships have equal bytes."""

    members: tuple[Member, ...] = ()
    """Everybody who is sent the log."""
    voters: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    """The voters before the change under way; empty while there is none."""
    removed: tuple[int, ...] = ()
    """Disks of former members, the newest last."""
    version: int = 1
    """The version of the protocol that every member speaks: whatever came with it may be in the log. It never falls."""

    @classmethod
    def of(cls, members: Iterable[Member]) -> Membership:
        """A first membership: everybody votes."""
        ordered = tuple(sorted(members, key=lambda member: member.node_id))
        return cls(ordered, tuple(member.node_id for member in ordered))

    def __bool__(self) -> bool:
        """Whether there are any members: a node that has not joined yet knows none."""
        return bool(self.members)

    def get(self, node_id: str) -> Member | None:
        """The member of that id."""
        for member in self.members:
            if member.node_id == node_id:
                return member
        return None

    @property
    def learners(self) -> tuple[str, ...]:
        """Members without a vote."""
        return tuple(member.node_id for member in self.members if not self.votes(member.node_id))

    def votes(self, node_id: str) -> bool:
        """Whether that node has a vote, in either set."""
        return node_id in self.voters or node_id in self.outgoing

    def peers_of(self, node_id: str) -> tuple[str, ...]:
        """Everybody else."""
        return tuple(member.node_id for member in self.members if member.node_id != node_id)

    def encode(self) -> bytes:
        """The body of an ENTRY_CONFIG: JSON, because people read logs too, and these entries are rare."""
        members = [
            {
                "id": member.node_id,
                "raft": member.raft,
                "http": member.http,
                "disk": member.disk,
                "promote": member.promote,
                "replaces": member.replaces,
            }
            for member in self.members
        ]
        document: dict[str, object] = {
            "members": members,
            "voters": self.voters,
            "outgoing": self.outgoing,
            "removed": self.removed,
        }
        if self.version > 1:        # a member that speaks version 1 would lose the field
            document["version"] = self.version
        return json.dumps(document, separators=(",", ":"), sort_keys=True).encode()

    @classmethod
    def decode(cls, body: bytes) -> Membership:
        """The membership that `encode` wrote; an empty one for no bytes. ValueError for anything else."""
        if not body:
            return cls()
        try:
            fields = json.loads(body)
            members = tuple(
                Member(
                    str(m["id"]), str(m["raft"]), str(m["http"]), int(m["disk"]), bool(m["promote"]), str(m["replaces"])
                )
                for m in fields["members"]
            )
            return cls(
                members,
                tuple(str(voter) for voter in fields["voters"]),
                tuple(str(voter) for voter in fields["outgoing"]),
                tuple(int(disk) for disk in fields["removed"]),
                int(fields.get("version", 1)),
            )
        except (KeyError, TypeError, ValueError) as error:
            raise ValueError(f"invalid membership: {error!r}") from error

    # -- how one follows from another --------------------------------------------------------------------------------

    def with_member(self, member: Member) -> Membership:
        """This membership with that member added or changed."""
        others = [m for m in self.members if m.node_id != member.node_id]
        return replace(self, members=tuple(sorted([*others, member], key=lambda m: m.node_id)))

    def joint(self, voters: Iterable[str]) -> Membership:
        """The first step to new voters: old and new decide together (C_old,new of thesis 4.3)."""
        return replace(self, voters=tuple(sorted(voters)), outgoing=self.voters)

    def final(self) -> Membership:
        """The second step (C_new): only the new voters decide, and those who have lost their vote are removed."""
        removed = [m for m in self.members if m.node_id in self.outgoing and m.node_id not in self.voters]
        return replace(self, outgoing=()).without(removed)

    def without(self, removed: Iterable[Member]) -> Membership:
        """This membership without those members."""
        removed = list(removed)
        ids = {member.node_id for member in removed}
        disks = (*self.removed, *(member.disk for member in removed if member.disk))
        return replace(
            self, members=tuple(m for m in self.members if m.node_id not in ids), removed=disks[-MAX_REMOVED_DISKS:]
        )


# -- what may be asked for -------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class AddMember:
    """A new learner; `member.promote` makes it a voter as soon as it has caught up."""

    member: Member


@dataclass(frozen=True, slots=True)
class Promote:
    """Make a learner a voter; the voter that it `replaces` leaves in the same step."""

    node_id: str


@dataclass(frozen=True, slots=True)
class Remove:
    """Take a member out."""

    node_id: str


@dataclass(frozen=True, slots=True)
class UpdateAddress:
    """A member has moved; an empty address stays as it is."""

    node_id: str
    raft: str = ""
    http: str = ""


@dataclass(frozen=True, slots=True)
class RecordDisk:
    """A member has linked for the first time: from then on, only the node with that disk is this member."""

    node_id: str
    disk: int


@dataclass(frozen=True, slots=True)
class RecordAddress:
    """A member has been found at another address.

    The log may still have that address for another member that has moved as well: nodes can swap addresses.
    """

    node_id: str
    raft: str
    http: str


@dataclass(frozen=True, slots=True)
class RaiseVersion:
    """Every member speaks that version of the protocol, so the cluster may use it."""

    version: int


Change = AddMember | Promote | Remove | UpdateAddress | RecordDisk | RecordAddress | RaiseVersion


def plan(current: Membership, change: Change) -> Membership:
    """The membership to propose: joint where voters change. ChangeRefused where it makes no sense."""
    if current.outgoing:
        raise ChangeRefused("another membership change is in progress")
    if isinstance(change, AddMember):
        return _plan_add(current, change.member)
    if isinstance(change, RaiseVersion):
        if change.version <= current.version:
            raise ChangeRefused(f"the cluster already uses protocol version {current.version}")
        return replace(current, version=change.version)
    member = current.get(change.node_id)
    if member is None:
        raise ChangeRefused(f"member {change.node_id!r} not found")
    if isinstance(change, Remove):
        return _plan_remove(current, member)
    if isinstance(change, Promote):
        return _plan_promote(current, member)
    if isinstance(change, RecordDisk):
        if member.disk:
            raise ChangeRefused(f"{member.node_id} already has disk ID {member.disk:#x}")
        return current.with_member(replace(member, disk=change.disk))
    if isinstance(change, UpdateAddress):
        _check_addresses(current, member.node_id, change.raft, change.http)
    return current.with_member(replace(member, raft=change.raft or member.raft, http=change.http or member.http))


def _plan_add(current: Membership, member: Member) -> Membership:
    if not member.node_id:
        raise ChangeRefused("the member ID must not be empty")
    if current.get(member.node_id) is not None:
        raise ChangeRefused(f"member {member.node_id!r} already exists; remove it first or choose another ID")
    if len(current.members) >= MAX_MEMBERS:
        raise ChangeRefused(f"too many members: the limit is {MAX_MEMBERS}")
    if member.replaces and member.replaces not in current.voters:
        raise ChangeRefused(f"cannot replace {member.replaces!r}: it is not a voter")
    _check_addresses(current, member.node_id, member.raft, member.http)
    return current.with_member(member)


def _check_addresses(current: Membership, node_id: str, raft: str, http: str) -> None:
    for other in current.members:
        if other.node_id != node_id and ((raft and raft == other.raft) or (http and http == other.http)):
            raise ChangeRefused(f"address {raft if raft == other.raft else http} is already used by {other.node_id}")


def _plan_remove(current: Membership, member: Member) -> Membership:
    if member.node_id not in current.voters:
        return current.without([member])
    if current.voters == (member.node_id,):
        raise ChangeRefused(f"cannot remove {member.node_id}: it is the only voter")
    return current.joint(voter for voter in current.voters if voter != member.node_id)


def _plan_promote(current: Membership, member: Member) -> Membership:
    if member.node_id in current.voters:
        raise ChangeRefused(f"{member.node_id} is already a voter")
    voters = {*current.voters, member.node_id} - {member.replaces}
    promoted = replace(member, promote=False, replaces="")
    return current.with_member(promoted).joint(voters)
