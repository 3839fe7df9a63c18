"""The cluster membership, as stored in log entries (thesis chapter 4).

Voters form quorums. Learners only receive the log, so a new member does not reduce availability while it catches up
(4.2.1). During a change of voters there are two sets, `voters` and `outgoing`, and every decision needs a majority of
each (joint consensus, 4.3). Two disjoint majorities are thus impossible, whichever members know of the change.

The voters are all in one site, except during a switch. Members of the other sites are learners.

A `Membership` is immutable. `plan` validates a change and computes the next membership; `Raft` decides when it may be
proposed. An entry takes effect as soon as it is in a member's log, committed or not (4.1), and is rolled back if it is
truncated.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from fastkv.model.founding import Founding
from fastkv.model.revision_jumps import revision_clock_of
from fastkv.model.sites import DEFAULT_SITE, MAX_SITES, TIMED_PROMOTIONS_MIN_VERSION, Promotion, is_timed

MAX_REMOVED_DISKS = 64
"""The number of removed members' disk IDs to keep, so that a returning member learns why it is rejected."""
MAX_MEMBERS = 64
MAX_PROMOTIONS = 16


class ChangeRefused(Exception):
    """The membership change or leadership transfer is not possible now. Nothing was changed."""


@dataclass(frozen=True, slots=True)
class Member:
    """One member. Raft does not use the addresses; it replicates them so that every node learns them."""

    node_id: str
    raft: str = ""
    """host:port of the binary protocol port."""
    http: str = ""
    disk: int = 0
    """The disk ID: a random number generated with the node's data directory; 0 until known. A node with a different
    disk ID is not this member, whatever its node ID, because it lacks the entries that this member acknowledged.
    """
    promote: bool = False
    """Whether this learner is promoted to a voter once it has caught up, and its site is active."""
    replaces: str = ""
    """The voter that is removed in the same change that promotes this learner."""
    limits: tuple[int, ...] = ()
    """Its own limits on a request, if they are above the cluster's. They stand in for its status while it is down."""
    site: str = DEFAULT_SITE


@dataclass(frozen=True, slots=True)
class Membership:
    """Voters and learners. Members and voters are sorted, so that equal memberships encode to equal bytes."""

    members: tuple[Member, ...] = ()
    """All nodes that receive the log."""
    voters: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    """The old voters during a joint configuration; otherwise empty."""
    removed: tuple[int, ...] = ()
    """The disk IDs of removed members, most recent last."""
    version: int = 1
    """The protocol version that all members support, whose features may appear in the log. It never decreases."""
    limits: tuple[int, ...] = ()
    """The limits on a request that all members apply. Raft only replicates them."""
    promotions: tuple[Promotion, ...] = ()
    """The latest forced promotions of a site, most recent last."""
    revision_clock: int = 0
    """The part of the revision that restores and promotions have taken from the time; see `revision_jumps`."""
    awaits_revision_clock: bool = False
    """Whether this comes from a restore, and the first leader must advance `revision_clock`."""
    founding: Founding | None = None
    """The cluster's identity. Raft only replicates it."""

    @classmethod
    def of(cls, members: Iterable[Member]) -> Membership:
        """Return an initial membership. The default site votes, or else the first by name, in any order of members."""
        ordered = sorted(members, key=lambda member: member.node_id)
        sites = {member.site for member in ordered}
        active = DEFAULT_SITE if DEFAULT_SITE in sites else min(sites, default=DEFAULT_SITE)
        return cls(
            members=tuple(member if member.site == active else replace(member, promote=True) for member in ordered),
            voters=tuple(member.node_id for member in ordered if member.site == active),
        )

    def __bool__(self) -> bool:
        """Return whether there are any members. A node that has not joined yet has none."""
        return bool(self.members)

    @property
    def is_initial(self) -> bool:
        """Whether this comes from a configuration or a restore. The first leader records at least its own disk ID."""
        return not any(member.disk for member in self.members)

    def get(self, node_id: str) -> Member | None:
        """Return the member with this ID, or None."""
        for member in self.members:
            if member.node_id == node_id:
                return member
        return None

    @property
    def learners(self) -> tuple[str, ...]:
        """The IDs of the non-voting members."""
        return tuple(member.node_id for member in self.members if not self.votes(member.node_id))

    def votes(self, node_id: str) -> bool:
        """Return whether the node is a voter in either set."""
        return node_id in self.voters or node_id in self.outgoing

    def peers_of(self, node_id: str) -> tuple[str, ...]:
        """Return the IDs of all other members."""
        return tuple(member.node_id for member in self.members if member.node_id != node_id)

    @property
    def sites(self) -> list[str]:
        """The names of the sites, sorted."""
        return sorted({member.site for member in self.members})

    @property
    def has_sites(self) -> bool:
        """Whether any member is in another site than the default one."""
        return any(member.site != DEFAULT_SITE for member in self.members)

    @property
    def active_site(self) -> str:
        """The site of the voters; during a switch, of the new ones."""
        return self.site_of(self.voters[0]) if self.voters else DEFAULT_SITE

    def site_of(self, node_id: str) -> str:
        """Return a member's site, or the default site for any other node."""
        member = self.get(node_id)
        return DEFAULT_SITE if member is None else member.site

    def members_in(self, site: str) -> tuple[str, ...]:
        """Return the IDs of a site's members."""
        return tuple(member.node_id for member in self.members if member.site == site)

    def voters_in(self, site: str) -> tuple[str, ...]:
        """Return the members that vote while a site is active: all but its permanent learners, if it has others."""
        members = [member for member in self.members if member.site == site]
        voters = [member for member in members if member.promote or self.votes(member.node_id)]
        return tuple(member.node_id for member in voters or members)

    def is_remote(self, node_id: str, peer: str) -> bool:
        """Return whether two nodes are members in different sites."""
        own, other = self.get(node_id), self.get(peer)
        return own is not None and other is not None and own.site != other.site

    def encode(self) -> bytes:
        """Encode the body of an ENTRY_CONFIG. It is JSON for readability, because these entries are rare."""
        members = [
            {
                "id": member.node_id,
                "raft": member.raft,
                "http": member.http,
                "disk": member.disk,
                "promote": member.promote,
                "replaces": member.replaces,
                **({"limits": member.limits} if member.limits else {}),
                **({"site": member.site} if member.site != DEFAULT_SITE else {}),
            }
            for member in self.members
        ]
        document: dict[str, object] = {
            "members": members,
            "voters": self.voters,
            "outgoing": self.outgoing,
            "removed": self.removed,
        }
        if self.version > 1:        # a version 1 member would drop the field
            document["version"] = self.version
        if self.limits:
            document["limits"] = self.limits
        if self.promotions:
            document["promotions"] = [promotion.to_json() for promotion in self.promotions]
        if self.revision_clock:
            document["revision_clock"] = self.revision_clock
        if self.awaits_revision_clock:
            document["awaits_revision_clock"] = True
        if self.founding is not None:
            document["founding"] = self.founding
        return json.dumps(document, separators=(",", ":"), sort_keys=True).encode()

    @classmethod
    def decode(cls, body: bytes) -> Membership:
        """Decode the output of `encode`; empty input gives an empty membership. Raise ValueError if it is invalid."""
        if not body:
            return cls()
        try:
            fields = json.loads(body)
            members = tuple(
                Member(
                    str(m["id"]), str(m["raft"]), str(m["http"]), int(m["disk"]), bool(m["promote"]),
                    str(m["replaces"]), tuple(int(limit) for limit in m.get("limits", ())),
                    str(m.get("site", DEFAULT_SITE)),
                )
                for m in fields["members"]
            )
            return cls(
                members,
                tuple(str(voter) for voter in fields["voters"]),
                tuple(str(voter) for voter in fields["outgoing"]),
                tuple(int(disk) for disk in fields["removed"]),
                int(fields.get("version", 1)),
                tuple(int(limit) for limit in fields.get("limits", ())),
                decode_promotions(fields.get("promotions", ())),
                int(fields.get("revision_clock", 0)),
                bool(fields.get("awaits_revision_clock")),
                founding=_decode_founding(*fields["founding"]) if "founding" in fields else None,
            )
        except (KeyError, TypeError, ValueError) as error:
            raise ValueError(f"invalid membership: {error!r}") from error

    # -- transitions ---------------------------------------------------------------------------------------------------

    def with_member(self, member: Member) -> Membership:
        """Return a copy with `member` added or replaced."""
        others = [m for m in self.members if m.node_id != member.node_id]
        return replace(self, members=tuple(sorted([*others, member], key=lambda m: m.node_id)))

    def joint(self, voters: Iterable[str]) -> Membership:
        """Return the joint configuration of the current and the new voters (C_old,new in thesis 4.3)."""
        return replace(self, voters=tuple(sorted(voters)), outgoing=self.voters)

    def final(self) -> Membership:
        """Return the configuration that ends a joint one (C_new).

        Voters that lost their vote are removed, unless their whole site did.
        """
        leaving = [m for m in self.members if m.node_id in self.outgoing and m.node_id not in self.voters]
        if all(member.site != self.active_site for member in leaving) and leaving:
            return self.with_active_site(self.active_site)
        return replace(self, outgoing=()).without(leaving)

    def with_active_site(self, site: str) -> Membership:
        """Return a copy in which only this site votes. The other voters remain as learners."""
        voters = self.voters if site == self.active_site else self.voters_in(site)
        members = tuple(
            replace(m, promote=m.node_id not in voters and (m.promote or self.votes(m.node_id)), replaces="")
            for m in self.members
        )
        return replace(self, members=members, voters=voters, outgoing=())

    def promoted(self, promotion: Promotion) -> Membership:
        """Return the configuration that starts a timeline. It needs no majority of the current voters."""
        promotions = (*self.promotions, promotion)[-MAX_PROMOTIONS:]
        promoted = replace(self.with_active_site(promotion.site), promotions=promotions)
        if not is_timed(promotion.timeline):
            return promoted
        # A site may have missed the new version, and then met a timed timeline, which proves that it was raised.
        version = max(self.version, TIMED_PROMOTIONS_MIN_VERSION)
        return replace(promoted, version=version, revision_clock=self.revision_clock_in(promotion.timeline))

    def revision_clock_in(self, timeline: int) -> int:
        """Return the revision clock after a promotion that starts this timed timeline."""
        return max(self.revision_clock, revision_clock_of(timeline))

    def without(self, removed: Iterable[Member]) -> Membership:
        """Return a copy without these members."""
        removed = list(removed)
        ids = {member.node_id for member in removed}
        disks = (*self.removed, *(member.disk for member in removed if member.disk))
        members, founding = tuple(m for m in self.members if m.node_id not in ids), self.founding
        if founding is not None:
            founding = founding._replace(absent=tuple(each for each in founding.absent if each not in ids))
        return replace(self, members=members, removed=disks[-MAX_REMOVED_DISKS:], founding=founding)


def _decode_founding(number: int, bootstrapped_ms: int, absent: Iterable[str]) -> Founding:
    return Founding(int(number), int(bootstrapped_ms), tuple(map(str, absent)))


def decode_promotions(items: Iterable[Any]) -> tuple[Promotion, ...]:
    """Convert promotions from JSON values. Raise TypeError or ValueError if they are invalid."""
    return tuple(Promotion(str(site), *map(int, numbers)) for site, *numbers in items)


# -- changes -----------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class AddMember:
    """Add a learner. With `member.promote`, it becomes a voter once it has caught up."""

    member: Member


@dataclass(frozen=True, slots=True)
class Promote:
    """Promote a learner to a voter, and remove the voter that it `replaces` in the same change."""

    node_id: str


@dataclass(frozen=True, slots=True)
class Remove:
    """Remove a member."""

    node_id: str


@dataclass(frozen=True, slots=True)
class UpdateAddress:
    """Change a member's addresses at an operator's request. An empty address is left unchanged."""

    node_id: str
    raft: str = ""
    http: str = ""


@dataclass(frozen=True, slots=True)
class RecordDisk:
    """Record the disk ID of a member that connected for the first time. Other disk IDs are rejected from then on."""

    node_id: str
    disk: int


@dataclass(frozen=True, slots=True)
class RecordAddress:
    """Record the address at which a member was discovered.

    Duplicates are allowed: nodes can swap addresses, so the log may still list this one for another member.
    """

    node_id: str
    raft: str
    http: str


@dataclass(frozen=True, slots=True)
class RaiseVersion:
    """Raise the cluster's protocol version, once every member supports it."""

    version: int
    limits: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class RecordLimits:
    """Record the limits that suit all members, and those of the members that have higher ones."""

    limits: tuple[int, ...]
    higher: Mapping[str, tuple[int, ...]]


@dataclass(frozen=True, slots=True)
class RecordFounding:
    """Give an identity to a cluster that was bootstrapped without one."""

    founding: Founding


@dataclass(frozen=True, slots=True)
class SwitchSite:
    """Make the members of another site the voters, and the current voters learners."""

    site: str


Change = (
    AddMember | Promote | Remove | UpdateAddress | RecordDisk | RecordAddress | RaiseVersion | RecordLimits
    | RecordFounding | SwitchSite
)  # fmt: skip


def plan(current: Membership, change: Change) -> Membership:
    """Return the membership to propose, which is joint if the voters change. Raise ChangeRefused if invalid."""
    if current.outgoing:
        raise ChangeRefused("another membership change is in progress")
    if isinstance(change, AddMember):
        return _plan_add(current, change.member)
    if isinstance(change, SwitchSite):
        return _plan_switch(current, change.site)
    if isinstance(change, RaiseVersion):
        if change.version <= current.version:
            raise ChangeRefused(f"the cluster already uses protocol version {current.version}")
        return replace(current, version=change.version, limits=change.limits or current.limits)
    if isinstance(change, RecordLimits):
        members = tuple(replace(each, limits=change.higher.get(each.node_id, ())) for each in current.members)
        return replace(current, members=members, limits=change.limits)
    if isinstance(change, RecordFounding):
        return replace(current, founding=current.founding or change.founding)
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
    if member.replaces and member.replaces not in current.voters_in(current.site_of(member.replaces)):
        raise ChangeRefused(f"cannot replace {member.replaces!r}: it is not a voter")
    if member.replaces and member.site != current.site_of(member.replaces):
        raise ChangeRefused(f"cannot replace {member.replaces!r} from site {member.site!r}: it is in another site")
    if (replaced := current.get(member.replaces)) is not None and member.site != current.active_site:
        current, member = current.without([replaced]), replace(member, replaces="")       # no quorum depends on it
    if len({*current.sites, member.site}) > MAX_SITES:
        raise ChangeRefused(f"too many sites: the limit is {MAX_SITES}")
    _check_addresses(current, member.node_id, member.raft, member.http)
    return current.with_member(member)


def _plan_switch(current: Membership, site: str) -> Membership:
    if site not in current.sites:
        raise ChangeRefused(f"site {site!r} not found; the sites are {', '.join(current.sites)}")
    if site == current.active_site:
        raise ChangeRefused(f"site {site!r} is already active")
    return current.joint(current.voters_in(site))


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
    if member.site != current.active_site:
        if member.promote:
            raise ChangeRefused(f"{member.node_id} is in site {member.site!r}, which is not active; switch the site")
        return current.with_member(replace(member, promote=True))
    voters = {*current.voters, member.node_id} - {member.replaces}
    promoted = replace(member, promote=False, replaces="")
    return current.with_member(promoted).joint(voters)
