"""The `Raft` class: state, ticks, message dispatch and the assembly of each `Ready`.

The logic of each role is in its own module (`election`, `follower`, `leader`), as functions on this state. This module
has what all roles share: terms (thesis 3.3), role changes and the next `Ready`.
"""

import random
from collections import deque
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from fastkv._core.marks import mark
from fastkv.model.raft_log_types import HardState, Segment
from fastkv.model.sites import Promotion, timeline_of
from fastkv.raft import busy, conf_change, election, follower, handlers, leader, leader_transfer, promotion, snapshots
from fastkv.raft.conf_change import MembershipHistory
from fastkv.raft.log import RaftLog
from fastkv.raft.membership import Change, Membership
from fastkv.raft.messages import BUSY, Message
from fastkv.raft.ready import ReadState, Ready
from fastkv.raft.types import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    LEARNER,
    PRE_CANDIDATE,
    REMOTE_TIMEOUTS,
    Leadership,
    NotLeader,
    Overloaded,
    RaftParameters,
    Transferring,
)
from fastkv.raft.unstable import UnstableWrites
from fastkv.support.invariants import InvariantViolation, require

if TYPE_CHECKING:
    from fastkv._core.log.entry import EntryBatch
    from fastkv.raft.leader_state import LeaderState
    from fastkv.raft.progress import Progress

NO_NODE: Final = ""
_new_tuple: Final = tuple.__new__
"""Creates a NamedTuple in a third of the time of its constructor, which is interpreted."""
MAX_APPLY_BYTES: Final = 256 << 10
"""The maximum size of the committed entries in one Ready, so that a member with a backlog still handles messages."""


class Raft:
    """One Raft member. Deterministic: the same inputs and the same `rng` produce the same outputs.

    Inputs: `tick`, `step`, `propose`, `read`, `persisted`, `applied`, `unreachable`, `campaign`, `change`, `transfer`,
    `step_down`, `restored`, `promote_site`. Output: `take_ready`. No method blocks, and all I/O is requested through a
    `Ready`.

    `membership` is the state machine's membership at index `applied`, and `configurations` lists the later ENTRY_CONFIG
    entries as (index, body). With `awaits_snapshot`, the state that precedes the log may be missing. The member then
    votes and acknowledges entries, but neither campaigns nor applies until it has restored a snapshot.
    """

    def __init__(
        self,
        parameters: RaftParameters,
        hard_state: HardState,
        log: RaftLog,
        rng: random.Random,
        *,
        membership: Membership,
        applied: int = 0,
        configurations: Iterable[tuple[int, bytes]] = (),
        awaits_snapshot: bool = False,
    ) -> None:
        require(applied <= log.last_index, f"applied index {applied} is after the last log index {log.last_index}")
        restores = awaits_snapshot and applied < log.base_index
        require(restores or applied >= log.base_index, f"applied index {applied} is before log base {log.base_index}")
        if log.base_term > hard_state.term:
            # A snapshot from a newer term was installed, and the node crashed before it persisted that term.
            hard_state = HardState(log.base_term, NO_NODE, hard_state.commit)
        require(hard_state.term >= log.last_term, f"the log ends in term {log.last_term}, after term {hard_state.term}")
        self.parameters = parameters
        self.node_id = parameters.node_id
        self.history = MembershipHistory(applied, membership)
        for index, body in configurations:
            if index > applied:
                self.history.append(index, Membership.decode(body))
        self.membership = self.history.newest
        """The membership in effect: the latest in the log, committed or not (thesis 4.1)."""
        self.peers = self.membership.peers_of(parameters.node_id)
        self.quorum_ticks = self._find_quorum_ticks()
        """The shortest election timeout. It is longer while a voter is in another site."""
        self.log = log
        self.rng = rng
        self.term = hard_state.term
        self.vote = hard_state.vote
        self.role = self._passive_role()
        self.leader = NO_NODE
        self.leader_state: LeaderState | None = None
        """Leader-only state; None unless `role` is LEADER."""
        self.may_lead = True
        """False while this node is unfit to lead, for example with a slow disk. It then does not campaign."""
        self.awaits_members = False
        """Whether this member of a new cluster does not campaign yet, because it has not met the others."""
        self.first_membership: Membership | None = None
        """The first entry that this member would append as a new cluster's leader. It has the initial voters."""
        self.promotion: Membership | None = None
        """The first entry of the timeline for which this member is campaigning; see `promotion`."""
        self.has_diverged = False
        """Whether this superseded member has found that it cannot follow the leader without dropping entries."""
        self.is_contended = False
        """Whether this node waits for CPUs. It then saves work, at some cost in latency."""
        self.now_ns = 0
        """The latest reading of the caller's monotonic clock; never ahead of that clock."""
        self.ticks = 0
        self.commit_index = max(applied, min(hard_state.commit, log.last_index))
        self.applied_index = applied
        self.restoring = log.base_index if restores else 0
        """The minimum index of the snapshot that this member needs to continue; 0 if it needs none."""
        self.verified_index = 0
        """The last index known to match the current leader's log. It bounds a follower's commit index."""
        self.leader_commit = 0
        """The highest commit index that a leader of this timeline has sent. It may be beyond this member's log."""
        self.match_index = 0
        """The last entry for which the current leader counts this follower, according to its heartbeats."""
        self.acknowledged_term = hard_state.term
        """The latest term in which this member may have acknowledged entries."""
        self.low_water = 0
        """Every member has the entries up to this index, so none will request them again."""
        self.votes: dict[str, bool] = {}
        self.newest_round = 0
        """The number of the latest heartbeat round. It increases across terms, until this member restarts."""
        self.pending_reads: deque[int] = deque()
        """The contexts of local reads that await confirmation from a remote leader, oldest first."""
        self.transfer_reason: int | None = None
        """The previous leader's reason for transferring leadership here; None if this member campaigned on its own."""
        self.elapsed = 0
        """Ticks since this member last had contact with a leader, voted or started a campaign."""
        self.since_leader = 0 if hard_state.term else parameters.election_ticks
        """Ticks since contact with any leader. 0 after a restart, since a heartbeat may just have been acknowledged."""
        is_alone = membership.voters == self.membership.voters == (self.node_id,) and not membership.outgoing
        self.abstains_until = parameters.restart_ticks if hard_state.term and not is_alone else 0
        """The tick until which a leader lease that this member granted before it restarted may be valid."""
        self.leader_message_tick = 0
        """The tick of the leader's last message other than BUSY."""
        self.election_timeout = 0
        self.next_ready = Ready()
        """The work accumulated since the last `take_ready`."""
        self._unstable = UnstableWrites()
        self._replaces_entries = False
        """Whether the next entries to persist may replace some on the disk."""
        self._applying_index = 1 << 63 if restores else applied     # nothing is applied before the snapshot
        self.apply_paused = False
        """Whether committed entries are withheld, because the state machine has no capacity for more."""
        # As of the last Ready.
        self._prev_term, self._prev_vote, self._prev_role, self._prev_leader = self.term, self.vote, self.role, NO_NODE
        self._prev_membership = self.membership
        self.reset_election_timeout()

    # -- inputs ------------------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Advance the logical clock by one tick."""
        self.ticks += 1
        self.elapsed += 1
        self.since_leader += 1
        if self.leader_state is not None:
            leader.tick(self, self.leader_state)
        elif self.ticks < self.abstains_until or self.awaits_members:
            # Save the random part of the timeout, or members that started together would campaign together.
            self.elapsed = min(self.elapsed, self.parameters.election_ticks - 1)
        elif self.elapsed >= self.election_timeout and self.promotion is not None:
            self.become_follower(self.term, NO_NODE)        # only an operator repeats it
        elif self.elapsed >= self.election_timeout:
            self.campaign()
            if self.leader and self.role != LEADER:
                self._forget_leader()

    def _forget_leader(self) -> None:
        """Give up a silent leader without a campaign, as a learner or a voter that may not lead has to."""
        elapsed = self.elapsed
        election_timeout = self.election_timeout
        self.become_follower(self.term, NO_NODE)
        self.elapsed = elapsed      # it campaigns as soon as it may
        self.election_timeout = election_timeout

    def skippable_ticks(self) -> int:
        """Return how many ticks may be processed in one step without reaching the election timeout.

        The caller can then deliver the messages that arrived meanwhile, before this member considers the leader dead.
        """
        if self.leader_state is not None:
            return leader.skippable_ticks(self, self.leader_state)
        return self.election_timeout - self.elapsed - 1

    def campaign(self, *, transferred: bool = False) -> None:
        """Start an election if eligible (thesis 3.4, 9.6). `transferred` marks a leadership transfer (3.10)."""
        eligible = self.can_campaign and self.history.may_campaign(self.node_id) and not self.is_superseded
        if eligible and (transferred or self.ticks >= self.abstains_until):
            election.campaign(self, pre_vote=self.parameters.pre_vote and not transferred, transferred=transferred)

    @property
    def can_campaign(self) -> bool:
        """Whether this member is fit to become the leader."""
        return self.leader_state is None and self.may_lead and not self.restoring and not self.awaits_members

    @property
    def hears_leader(self) -> bool:
        """Whether this member leads, or has heard from the leader within the election timeout of one site."""
        return self.role == LEADER or (bool(self.leader) and self.since_leader < self.parameters.election_ticks)

    def promote_site(self, planned: Promotion) -> None:
        """Campaign for a new timeline, in which this member's site votes. Raises ChangeRefused."""
        promotion.campaign(self, planned)

    @property
    def is_superseded(self) -> bool:
        """Whether this member knows of a later timeline than its log's, so that its committed entries may be lost."""
        return timeline_of(self.term) > timeline_of(self.log.last_term)

    @property
    def is_out_of_terms(self) -> bool:
        """Whether the next term belongs to another timeline, which only a promotion may start."""
        return timeline_of(self.term + 1) != timeline_of(self.term)

    def note_term(self, term: int) -> None:
        """Adopt a term that a peer has reported outside of Raft's messages, if it is of a later timeline."""
        if timeline_of(term) > timeline_of(self.term):
            self.become_follower(term, NO_NODE)

    def step(self, message: Message) -> None:
        """Handle a message from another node. Late and duplicate messages are harmless.

        The sender need not be a known member, because this node's membership may be out of date (thesis 4.1).
        """
        if message.to != self.node_id:
            return
        if message.kind == BUSY:
            busy.handle_busy(self, message.frm)
            return
        if message.term > self.term:
            if not election.handle_newer_term(self, message):
                return
        elif message.term < self.term:
            election.handle_older_term(self, message)
            return
        if self.leader_state is not None and (progress := self.leader_state.progress.get(message.frm)) is not None:
            progress.last_active_tick = self.ticks
        handlers.handle(self, message)

    def propose(self, batch: EntryBatch, *, may_exceed: bool = False) -> tuple[int, int]:
        """Append a batch to the leader's log and return (first index, term). Raise ProposalRefused on failure.

        With `may_exceed`, the caller has checked `max_uncommitted_bytes` before it knew the batch's size.
        """
        state = self.leader_state
        if state is None:
            raise NotLeader(self.leader)
        if transferee := self.transferee:
            raise Transferring(transferee)
        if not may_exceed and not state.uncommitted.can_append(batch.nbytes, self.parameters.max_uncommitted_bytes):
            raise Overloaded(f"{state.uncommitted.nbytes} bytes are waiting to be committed")
        return leader.append(self, state, batch), self.term

    def read(self, context: int) -> None:
        """Request a read index in any role (thesis 6.4). The result is in `Ready.reads` or `Ready.reads_failed`."""
        if self.leader_state is not None:
            leader.request_read_index(self, self.leader_state, self.node_id, context)
        elif self.leader and not self.is_superseded:
            follower.request_read_index(self, context)
        else:
            self.fail_reads([context])

    def has_leader_lease(self, now_ns: int) -> bool:
        """Return whether this node is the leader, knows the commit index, and has a valid lease (thesis 6.4.1)."""
        state = self.leader_state
        return state is not None and state.leader_lease.is_valid(now_ns) and state.knows_commit(self.commit_index)

    def change(self, change: Change, since: int | None = None) -> int:
        """Start a membership change (thesis 4) and return the index of its first entry.

        Raises NotLeader or ChangeRefused. A change is refused if its quorum would depend on members that have been
        inactive since tick `since`.
        """
        return conf_change.propose(self, change, since)

    def transfer(self, to: str = NO_NODE, reason: int = 0) -> str:
        """Transfer leadership (thesis 3.10), by default to the most up-to-date voter, and return the target.

        Raises NotLeader or ChangeRefused.
        """
        return leader_transfer.start_transfer(self, to, reason)

    def step_down(self, reason: int = 0) -> None:
        """Step down immediately, without waiting for a transfer."""
        if self.leader_state is not None:
            leader_transfer.step_down(self, self.leader_state, reason)

    def discard_bootstrap_config(self) -> None:
        """Discard the initial membership and wait to be added: the cluster rejects this node as an initial member."""
        require(self.log.last_index == 0, "cannot discard the bootstrap configuration: the log is not empty")
        self.history = MembershipHistory(0, Membership())
        self.become_follower(self.term, NO_NODE)
        self.membership_changed()

    def restored(self, index: int, term: int, membership: Membership, *, log_kept: bool) -> None:
        """Report that a snapshot has moved the state machine to entry `index` (thesis 5.3).

        With `log_kept`, the log on disk contained that entry and keeps the later ones. Otherwise it restarts there.
        """
        snapshots.restored(self, index, term, membership, log_kept=log_kept)

    @property
    def waits_for_disk(self) -> bool:
        """Whether this leader could commit more entries if its whole log were durable locally."""
        state = self.leader_state
        if state is None or self.commit_index == self.log.last_index:
            return False
        return leader.quorum_match_index(self, state, self.log.last_index) > self.commit_index

    @property
    def lagging_followers(self) -> list[str]:
        """The active members that have not caught up with this leader, and so may need the whole log."""
        state = self.leader_state
        return [] if state is None else [
            peer for peer in state.progress if leader.is_active(self, state, peer) and not leader.caught_up(state, peer)
        ]

    def needs_no_backlog(self, peer: str) -> bool:
        """Return whether this node leads, and `peer` has caught up or is not a member."""
        state = self.leader_state
        return state is not None and (peer not in state.progress or leader.caught_up(state, peer))

    def is_replicating(self, index: int) -> bool:
        """Return whether this node leads, and an active member has yet to acknowledge the entry at `index`."""
        state = self.leader_state
        return state is not None and any(
            progress.match < index and leader.is_active(self, state, peer) for peer, progress in state.progress.items()
        )

    @property
    def progress(self) -> Mapping[str, Progress]:
        """The replication state of each peer; empty unless this node is the leader."""
        return {} if self.leader_state is None else self.leader_state.progress

    @property
    def transferee(self) -> str:
        """The target of this leader's transfer or switch in progress, a member or a site; or "" if it may propose."""
        state = self.leader_state
        if state is None:
            return NO_NODE
        if state.transfer is not None:
            return state.transfer.to
        if state.planned_switch is not None:
            return state.planned_switch.active_site
        has_remote_voter = self.quorum_ticks > self.parameters.election_ticks
        return self.membership.active_site if has_remote_voter else NO_NODE

    def persisted(self, index: int, term: int) -> None:
        """Report that the entries of a Ready are durable. `index` and `term` identify the last of them.

        Call this once for each Ready that had entries, in order. Entries that have since been replaced, or that a write
        in flight replaces, do not count as this node's copy.
        """
        valid_index = self._unstable.complete(index, term)
        if valid_index > self.log.durable_index:
            self.log.durable_index = valid_index
            if self.leader_state is not None:
                leader.maybe_commit(self, self.leader_state)

    def applied(self, index: int) -> None:
        """Report that the state machine has applied the entries up to `index`."""
        if not self.applied_index <= index <= self.commit_index:
            raise InvariantViolation(f"applied index {index} is out of range {self.applied_index}..{self.commit_index}")
        self.applied_index = index

    def unreachable(self, node_id: str) -> None:
        """Report that the link to a member broke, so messages in flight may be lost."""
        if self.leader_state is not None and (progress := self.leader_state.progress.get(node_id)) is not None:
            progress.become_probe()
            self.leader_state.replicate_due = True
            leader.resume_deferred(self, self.leader_state)

    # -- output ------------------------------------------------------------------------------------------------------

    def has_ready(self, *, applies: bool = True) -> bool:
        """Return whether `take_ready` would return any work."""
        ready, state = self.next_ready, self.leader_state
        return (
            len(ready.send_now) + len(ready.segments) + len(ready.send_after_persist) > 0
            or (state is not None and (state.replicate_due or state.reads.round_due))
            or (applies and self.commit_index > self._applying_index and not self.apply_paused)
            or not self.only_replicates
        )

    @property
    def only_replicates(self) -> bool:
        """Whether the next Ready has nothing but messages, and entries to persist or to apply."""
        ready = self.next_ready
        if len(ready.reads) + len(ready.reads_failed) + ready.snapshot_wanted > 0 or self._has_new_leadership:
            return False
        return self.vote == self._prev_vote and self.membership is self._prev_membership

    @property
    def _has_new_leadership(self) -> bool:
        return self.term != self._prev_term or self.role != self._prev_role or self.leader != self._prev_leader

    def take_messages(self) -> list[Message]:
        """Remove and return the next Ready's `send_now` messages, which are often its only content."""
        messages, self.next_ready.send_now = self.next_ready.send_now, []
        return messages

    def take_ready(self, *, applies: bool = True) -> Ready:
        """Return the pending work. The caller must process all of it, in the order that `ready` specifies.

        Unless the caller `applies`, the committed entries are left for a later Ready.
        """
        state = self.leader_state
        if state is not None:
            leader.replicate(self, state)
        ready = self.next_ready
        if self._has_new_leadership:
            ready.leadership = Leadership(self.role, self.leader, self.term)
        # Clients waiting on a deposed leader's entries must be notified before other entries are applied at those
        # indexes.
        deposed = self._prev_role == LEADER and ready.leadership is not None
        if applies and self.commit_index > self._applying_index and not self.apply_paused and not deposed:
            ready.committed = self._take_committed()
            ready.has_more = self.commit_index > self._applying_index
        if state is not None and state.replicate_due:
            ready.has_more = True
        ready.hard_state = self._changed_hard_state()
        if self.membership is not self._prev_membership:
            ready.membership = self._prev_membership = self.membership
        if ready.segments:
            self._unstable.begin(ready.segments[-1])
        self.next_ready = Ready()
        self._prev_term, self._prev_vote = self.term, self.vote
        self._prev_role, self._prev_leader = self.role, self.leader
        return ready

    def _changed_hard_state(self) -> HardState | None:
        segments = self.next_ready.segments
        if self.term == self._prev_term and self.vote == self._prev_vote and not segments:
            return None     # the commit index alone does not justify a write; it is saved with the next entries
        # After a crash, the disk may have this hard state with the old entries instead of their replacements. If there
        # are none, a learner includes the new entries: a promotion needs its whole state, without a leader.
        stored = self.commit_index
        if segments:
            if self._replaces_entries or self.role != LEARNER:
                stored = segments[0].first_index - 1
            self._replaces_entries = False
        return _new_tuple(HardState, (self.term, self.vote, min(self.commit_index, stored)))

    def _take_committed(self) -> list[Segment]:
        start, limits = self._applying_index + 1, self.parameters
        nbytes = min(limits.max_append_bytes, MAX_APPLY_BYTES)
        committed = self.log.entries_between(start, self.commit_index, nbytes, limits.max_append_entries)
        self._applying_index = committed[-1].last_index
        return committed

    def check_invariants(self, *, thorough: bool) -> None:
        """Check what is true between any two inputs. Unless `thorough`, skip the checks that visit every segment."""
        log = self.log
        require(self.applied_index <= self.commit_index <= log.last_index, "applied <= committed <= last index")
        if not self.restoring:
            require(log.base_index <= self.applied_index, "only applied entries are compacted")
            require(self.applied_index <= self._applying_index <= self.commit_index, "only committed entries apply")
        require(log.last_term <= self.term, "no entry is from a later term")
        require(self.membership is self.history.newest, "the latest membership in the log is in effect")
        require((self.role == LEADER) == (self.leader_state is not None), "exactly a leader has a leader's state")
        require((self.role == LEADER) == (self.leader == self.node_id), "exactly a leader names itself")
        require(self.promotion is None or self.role in (PRE_CANDIDATE, CANDIDATE), "only a candidate has a promotion")
        if self.leader_state is not None:
            require(self.vote == self.node_id, "a leader has voted for itself")
            require(log.last_term == self.term, "a leader's log ends in its term")
            require(self.leader_state.released_index <= self.commit_index, "other sites get only committed entries")
            for progress in self.leader_state.progress.values():
                require(progress.match < progress.next <= log.last_index + 1, "match < next <= last index + 1")
        log.check_invariants(thorough=thorough)

    # -- terms (thesis 3.3) ------------------------------------------------------------------------------------------

    def become_follower(self, term: int, leader_id: str) -> None:
        """Become a follower of `leader_id` ("" if unknown) in `term`, ending any campaign or leadership."""
        require(term >= self.term, f"the term cannot decrease from {self.term} to {term}")
        if term > self.term:
            self.enter_term(term)
        # The leader may have changed, so local reads fail. Other nodes retry theirs.
        self.fail_reads(list(self.pending_reads))
        self.pending_reads.clear()
        if self.leader_state is not None:
            self.fail_reads(self.leader_state.reads.contexts_of(self.node_id))
            self.leader_state = None
            self.since_leader = self.parameters.election_ticks      # no other leader's lease depends on this node
        self.role = self._passive_role()
        self.promotion = None
        self.leader = leader_id
        self.verified_index = self.match_index = 0
        self.elapsed = 0
        self.reset_election_timeout()

    def enter_term(self, term: int) -> None:
        """Advance to a later term, without a vote."""
        if timeline_of(term) != timeline_of(self.term):       # its log may be shorter, and have other entries
            self.leader_commit, self.has_diverged = 0, False
        self.term, self.vote = term, NO_NODE

    def _passive_role(self) -> int:
        return FOLLOWER if self.history.may_campaign(self.node_id) else LEARNER

    # -- helpers for the role modules ----------------------------------------------------------------------------------

    def reset_election_timeout(self) -> None:
        """Choose a new random election timeout, so that split votes do not repeat (thesis 3.4)."""
        self.election_timeout = self.quorum_ticks + self.rng.randrange(self.quorum_ticks)

    def _find_quorum_ticks(self) -> int:
        membership = self.membership
        is_far = any(membership.is_remote(self.node_id, voter) for voter in (*membership.voters, *membership.outgoing))
        return self.parameters.election_ticks * (REMOTE_TIMEOUTS if is_far else 1)

    def send(self, message: Message) -> None:
        """Queue a message that does not depend on this node's disk."""
        self.next_ready.send_now.append(message)

    def send_once_durable(self, message: Message) -> None:
        """Queue a message to be sent once all state changes so far are durable."""
        if self.next_ready.send_after_persist:
            self.next_ready.send_after_persist.append(message)
        else:       # the empty list is shared
            self.next_ready.send_after_persist = [message]

    def store(self, segment: Segment) -> None:
        """Append a segment to the log, and queue it for persistence."""
        self.log.append(segment)
        if self.next_ready.segments:
            self.next_ready.segments.append(segment)
        else:       # the empty list is shared
            self.next_ready.segments = [segment]
        if segment.config is not None:
            self.history.append(segment.first_index, Membership.decode(segment.config))
            self.membership_changed()

    def membership_changed(self) -> None:
        """Switch to the latest membership in the log, which takes effect immediately (thesis 4.1)."""
        self.membership = self.history.newest
        self.peers = self.membership.peers_of(self.node_id)
        self.awaits_members, self.first_membership = False, None
        if (quorum_ticks := self._find_quorum_ticks()) != self.quorum_ticks:
            self.quorum_ticks = quorum_ticks
            self.reset_election_timeout()
        if self.leader_state is not None:
            leader.members_changed(self, self.leader_state)
        elif self.role in (FOLLOWER, LEARNER):
            self.role = self._passive_role()
        elif not self.history.may_campaign(self.node_id):
            self.become_follower(self.term, NO_NODE)

    def truncate_conflict(self, from_index: int) -> None:
        """Drop the uncommitted entries from `from_index` on, which conflict with the leader's log (paper 5.3)."""
        require(from_index > self.commit_index, f"entry {from_index} is committed and cannot be replaced")
        mark("conflicting entries truncated")
        self.log.truncate(from_index)
        self._unstable.truncate(from_index)
        self._replaces_entries = True
        kept = [s for s in self.next_ready.segments if s.first_index < from_index]
        if kept and kept[-1].last_index >= from_index:
            kept[-1] = kept[-1].slice(kept[-1].first_index, from_index - 1)
        self.next_ready.segments = kept
        if self.history.truncate(from_index):
            self.membership_changed()

    def drop_log(self) -> None:
        """Record that the entries of all writes in flight were dropped from the log."""
        require(not self.next_ready.segments, "cannot drop the log: the next Ready has entries to persist")
        self._unstable.truncate(1)

    def skip_to(self, index: int) -> None:
        """Advance the commit and applied indexes to those of a restored snapshot."""
        self.commit_index = self.verified_index = max(self.commit_index, index)
        self.applied_index = self._applying_index = index
        self.restoring = 0

    def commit_to(self, index: int) -> None:
        """Advance the commit index to `index`, unless it is already there or higher."""
        if index > self.commit_index:
            if index > self.log.last_index:
                raise InvariantViolation(f"commit index {index} is after the last log index {self.log.last_index}")
            self.commit_index = index
            if self.history.committed(index) and self.role in (FOLLOWER, LEARNER):
                self.role = self._passive_role()

    def confirm_read(self, context: int, index: int) -> None:
        """Confirm a local read at `index`."""
        reads = self.next_ready.reads = self.next_ready.reads or []
        reads.append(ReadState(context, index))

    def fail_reads(self, contexts: list[int]) -> None:
        """Fail local reads that will never be confirmed."""
        self.next_ready.reads_failed = [*self.next_ready.reads_failed, *contexts]
