"""The Raft object: state, time, the dispatch of messages, and what is ready to be carried out.

The rules stand in one file for each role (`election`, `follower`, `leader`), as functions over this state. This file
holds what all roles share: terms (thesis 3.3), role changes, and the next `Ready`. `leader_state` has a leader's own state.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from fastkv.raft import conf_change, election, follower, leader, leader_transfer, snapshots
from fastkv.raft.conf_change import MembershipHistory
from fastkv.raft.handlers import HANDLERS
from fastkv.raft.log import RaftLog
from fastkv.raft.membership import Change, Membership
from fastkv.raft.messages import Message
from fastkv.raft.ready import Ready
from fastkv.raft.types import (
    FOLLOWER,
    LEADER,
    LEARNER,
    InvariantViolation,
    Leadership,
    NotLeader,
    Overloaded,
    RaftParameters,
    ReadState,
    Transferring,
    require,
)
from fastkv.raft.unstable import UnstableWrites
from fastkv.raft_log_types import HardState, Segment

if TYPE_CHECKING:
    from fastkv._core.log.entry import EntryBatch
    from fastkv.raft.leader_state import LeaderState
    from fastkv.raft.progress import Progress

NO_NODE = ""
MAX_APPLY_BYTES = 256 << 10
"""Committed entries in one Ready. A member that has many to apply hears the others in between."""


class Raft:
    """One member. Deterministic: the same inputs and the same `rng` give the same outputs.

    Inputs: `tick`, `step`, `propose`, `read`, `persisted`, `applied`, `unreachable`, `campaign`, `change`, `transfer`,
    `step_down`, `restored`. Output: `take_ready`. Nothing here blocks, and nothing is sent or stored but by a `Ready`.

    `membership` is what the state machine says of the members at `applied`, and `configurations` the ENTRY_CONFIG
    entries that the log has behind that, as (index, body). With `awaits_snapshot` the state that the log
    goes on from may be lost: the member votes and acknowledges, and campaigns and applies only after a snapshot.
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
            # A snapshot came from a later term than this node had heard of, and a crash before that was written.
            hard_state = HardState(log.base_term, NO_NODE, hard_state.commit)
        require(hard_state.term >= log.last_term, f"the log ends in term {log.last_term}, after term {hard_state.term}")
        self.parameters = parameters
        self.node_id = parameters.node_id
        self.history = MembershipHistory(applied, membership)
        for index, body in configurations:
            if index > applied:
                self.history.append(index, Membership.decode(body))
        self.membership = self.history.newest
        """What is in force: the newest in the log, committed or not (thesis 4.1)."""
        self.peers = self.membership.peers_of(parameters.node_id)
        self.log = log
        self.rng = rng
        self.term = hard_state.term
        self.vote = hard_state.vote
        self.role = self._passive_role()
        self.leader = NO_NODE
        self.leader_state: LeaderState | None = None
        """The state that only a leader has. None while this member does not lead: `role` is not LEADER then."""
        self.may_lead = True
        """False while this node is not fit to lead, as with a slow disk: it does not campaign then."""
        self.now_ns = 0
        """The caller's monotonic clock; never ahead of it."""
        self.ticks = 0
        self.commit_index = max(applied, min(hard_state.commit, log.last_index))
        self.applied_index = applied
        self.restoring = log.base_index if restores else 0
        """A snapshot of this entry or a later one is needed to go on; 0: none is."""
        self.verified_index = 0
        """Entries up to here are known to equal the current leader's (a follower's bound for the commit index)."""
        self.low_water = 0
        """Every member has the entries up to here: nobody will ask for them again."""
        self.votes: dict[str, bool] = {}
        self.newest_round = 0
        """The number of the last round of heartbeats. It grows over all terms, until this member restarts."""
        self.pending_reads: deque[int] = deque()
        """Reads of this node's own that the leader, another member, was asked to confirm; the oldest first."""
        self.transfer_reason: int | None = None
        """Why the leader before handed over to this member. None where it did not: this member campaigned by itself."""
        self.elapsed = 0
        """Ticks since this member heard from a leader, voted, or began to campaign."""
        self.since_leader = 0 if hard_state.term else parameters.election_ticks
        """Ticks since a leader of any term was heard. 0 after a restart: one may have been answered just before."""
        self.election_timeout = 0
        self.next_ready = Ready()
        """The decisions since the last Ready was taken."""
        self._unstable = UnstableWrites()
        self._prev_hard_state = (self.term, self.vote)
        self._applying_index = 1 << 63 if restores else applied     # nothing is applied before the snapshot
        self.apply_paused = False
        """Whether committed entries stay in the log for now: whoever applies them has no room for more."""
        self._prev_leadership = Leadership(self.role, NO_NODE, self.term)
        self._prev_state = (self.term, self.vote, self.role, NO_NODE)
        """What the last Ready has said of them."""
        self._prev_membership = self.membership
        self.reset_election_timeout()

    # -- inputs ------------------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """One tick of time."""
        self.ticks += 1
        self.elapsed += 1
        self.since_leader += 1
        if self.leader_state is not None:
            leader.tick(self, self.leader_state)
        elif self.elapsed >= self.election_timeout:
            self.campaign()

    def skippable_ticks(self) -> int:
        """How many ticks may pass at once if nothing is heard: fewer than until this member would campaign.

        So whoever lets them pass can hear what has arrived meanwhile, before this member takes its leader for silent.
        """
        if self.leader_state is not None:
            return leader.skippable_ticks(self, self.leader_state)
        return self.election_timeout - self.elapsed - 1

    def campaign(self, *, transferred: bool = False) -> None:
        """Try to become leader now (thesis 3.4; with pre-vote, 9.6), or at the leader's request (3.10)."""
        eligible = self.leader_state is None and self.may_lead and not self.restoring
        if eligible and self.history.may_campaign(self.node_id):
            election.campaign(self, pre_vote=self.parameters.pre_vote and not transferred, transferred=transferred)

    def step(self, message: Message) -> None:
        """Take a message from another node. Late and duplicate ones are harmless.

        The sender may be no member as far as this node knows, because what it knows may be old (thesis 4.1).
        """
        if message.to != self.node_id:
            return
        if message.term > self.term:
            if not election.handle_newer_term(self, message):
                return
        elif message.term < self.term:
            election.handle_older_term(self, message)
            return
        if self.leader_state is not None and (progress := self.leader_state.progress.get(message.frm)) is not None:
            progress.last_active_tick = self.ticks
        handler = HANDLERS.get(message.kind)
        if handler is not None:
            handler(self, message)

    def propose(self, batch: EntryBatch) -> tuple[int, int]:
        """Append a batch to the leader's log: (index of its first entry, term). Raises a ProposalRefused."""
        state = self.leader_state
        if state is None:
            raise NotLeader(self.leader)
        if state.transfer is not None:
            raise Transferring(state.transfer.to)
        if not state.uncommitted.can_append(batch.nbytes, self.parameters.max_uncommitted_bytes):
            raise Overloaded(f"{state.uncommitted.nbytes} bytes are waiting to be committed")
        return leader.append(self, state, batch), self.term

    def read(self, context: int) -> None:
        """Ask for a read index (thesis 6.4), in any role. The answer comes in `Ready.reads` or `Ready.reads_failed`."""
        if self.leader_state is not None:
            leader.request_read_index(self, self.leader_state, self.node_id, context)
        elif self.leader:
            follower.request_read_index(self, context)
        else:
            self.fail_reads([context])

    def has_leader_lease(self, now_ns: int) -> bool:
        """Whether this node leads, knows what is committed, and nobody else can lead at `now_ns` (thesis 6.4.1)."""
        state = self.leader_state
        return state is not None and state.leader_lease.is_valid(now_ns) and state.knows_commit(self.commit_index)

    def change(self, change: Change, since: int | None = None) -> int:
        """Begin a change of members (thesis 4): the index of its first entry. Raises NotLeader or ChangeRefused.

        Refused where it would leave the decision to members that were not heard from since tick `since`.
        """
        return conf_change.propose(self, change, since)

    def transfer(self, to: str = NO_NODE, reason: int = 0) -> str:
        """Hand leadership over (thesis 3.10), by default to the best voter. Returns to whom.

        Raises NotLeader or ChangeRefused.
        """
        return leader_transfer.start_transfer(self, to, reason)

    def step_down(self, reason: int = 0) -> None:
        """Stop leading at once, without waiting for a transfer."""
        if self.leader_state is not None:
            leader_transfer.step_down(self, self.leader_state, reason)

    def discard_bootstrap_config(self) -> None:
        """Forget the founding members, and wait to be added: the cluster does not take this node for a founder."""
        require(self.log.last_index == 0, "cannot discard the bootstrap configuration: the log is not empty")
        self.history = MembershipHistory(0, Membership())
        self.become_follower(self.term, NO_NODE)
        self.membership_changed()

    def restored(self, index: int, term: int, membership: Membership, *, log_kept: bool) -> None:
        """The state machine is at entry `index` now, by a snapshot (thesis 5.3).

        The log on the disk had that entry, with that term, and keeps what is behind it; or it begins there anew.
        """
        snapshots.restored(self, index, term, membership, log_kept=log_kept)

    @property
    def waits_for_disk(self) -> bool:
        """Whether this leader would commit more if all that its log has were on its own disk."""
        state = self.leader_state
        return state is not None and leader.quorum_match_index(self, state, self.log.last_index) > self.commit_index

    @property
    def has_lagging_follower(self) -> bool:
        """Whether a member that is there has not caught up with this leader: it may need all of the log."""
        state = self.leader_state
        return state is not None and any(
            leader.is_active(self, state, peer) and not leader.caught_up(state, peer) for peer in state.progress
        )

    @property
    def progress(self) -> Mapping[str, Progress]:
        """What this leader knows of each of its peers; empty where another member leads."""
        return {} if self.leader_state is None else self.leader_state.progress

    @property
    def transferee(self) -> str:
        """To whom this leader is handing over; empty where it is not, or another member leads."""
        state = self.leader_state
        return NO_NODE if state is None or state.transfer is None else state.transfer.to

    def persisted(self, index: int, term: int) -> None:
        """The entries of a Ready are on this node's disk; `index` and `term` are those of the last of them.

        To be called once for each Ready that had entries, in their order. Entries that have been replaced since, or
        that a write under way replaces, do not count as this node's copy.
        """
        valid_index = self._unstable.complete(index, term)
        if valid_index > self.log.durable_index:
            self.log.durable_index = valid_index
            if self.leader_state is not None:
                leader.maybe_commit(self, self.leader_state)

    def applied(self, index: int) -> None:
        """The state machine has applied everything up to `index`."""
        if not self.applied_index <= index <= self.commit_index:
            raise InvariantViolation(f"applied index {index} is out of range {self.applied_index}..{self.commit_index}")
        self.applied_index = index

    def unreachable(self, node_id: str) -> None:
        """The link to a member broke: what was under way may be lost."""
        if self.leader_state is not None and (progress := self.leader_state.progress.get(node_id)) is not None:
            progress.become_probe()
            self.leader_state.replicate_due = True
            leader.resume_deferred(self, self.leader_state)

    # -- output ------------------------------------------------------------------------------------------------------

    def has_ready(self) -> bool:
        """Whether `take_ready` has anything to give."""
        ready, state = self.next_ready, self.leader_state
        return bool(
            ready.send_now
            or ready.segments
            or (state is not None and (state.replicate_due or state.reads.round_due))
            or (self.commit_index > self._applying_index and not self.apply_paused)
            or ready.send_after_persist
            or ready.reads
            or ready.reads_failed
            or (self.term, self.vote, self.role, self.leader) != self._prev_state
            or self.membership is not self._prev_membership
            or ready.snapshot_wanted
        )

    def take_messages(self) -> list[Message]:
        """The `send_now` of the next Ready, ahead of it. Often that is all that it would have."""
        messages, self.next_ready.send_now = self.next_ready.send_now, []
        return messages

    def take_ready(self) -> Ready:
        """What is to be done now; see `ready`. It counts as handed out: it has to be carried out whole, in order."""
        state = self.leader_state
        if state is not None:
            leader.replicate(self, state)
        ready = self.next_ready
        was_leader, ready.leadership = self._prev_leadership.role == LEADER, self._changed_leadership()
        # Whoever waits for a deposed leader's entries has to hear of it before others are applied in their place.
        deposed = was_leader and ready.leadership is not None
        if self.commit_index > self._applying_index and not self.apply_paused and not deposed:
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
        self._prev_state = (self.term, self.vote, self.role, self.leader)
        return ready

    def _changed_hard_state(self) -> HardState | None:
        segments = self.next_ready.segments
        if (self.term, self.vote) == self._prev_hard_state and not segments:
            return None     # the commit index alone is worth no write; it travels with the next entries
        self._prev_hard_state = (self.term, self.vote)
        # A crash may leave this on the disk without the entries that follow it, and with those they were to replace.
        stored = segments[0].first_index - 1 if segments else self.commit_index
        return HardState(self.term, self.vote, min(self.commit_index, stored))

    def _changed_leadership(self) -> Leadership | None:
        if (self.role, self.leader, self.term) == self._prev_leadership:
            return None
        self._prev_leadership = Leadership(self.role, self.leader, self.term)
        return self._prev_leadership

    def _take_committed(self) -> list[Segment]:
        start, limits = self._applying_index + 1, self.parameters
        nbytes = min(limits.max_append_bytes, MAX_APPLY_BYTES)
        committed = self.log.entries_between(start, self.commit_index, nbytes, limits.max_append_entries)
        self._applying_index = committed[-1].last_index
        return committed

    # -- terms (thesis 3.3) ------------------------------------------------------------------------------------------

    def become_follower(self, term: int, leader_id: str) -> None:
        """Enter `term`, or give up a candidacy or leadership within it, and follow `leader_id` (empty: not known)."""
        require(term >= self.term, f"the term cannot decrease from {self.term} to {term}")
        if term > self.term:
            self.term = term
            self.vote = NO_NODE
        # The member that was asked may not lead: this node's reads fail, and other nodes ask again.
        self.fail_reads(list(self.pending_reads))
        self.pending_reads.clear()
        if self.leader_state is not None:
            self.fail_reads(self.leader_state.reads.contexts_of(self.node_id))
            self.leader_state = None
            self.since_leader = self.parameters.election_ticks      # no other leader's lease depends on this node
        self.role = self._passive_role()
        self.leader = leader_id
        self.verified_index = 0
        self.elapsed = 0
        self.reset_election_timeout()

    def _passive_role(self) -> int:
        return FOLLOWER if self.history.may_campaign(self.node_id) else LEARNER

    # -- what the rules use ------------------------------------------------------------------------------------------

    def reset_election_timeout(self) -> None:
        """A fresh random election timeout (thesis 3.4): no two members campaign together for long."""
        self.election_timeout = self.parameters.election_ticks + self.rng.randrange(self.parameters.election_ticks)

    def send(self, message: Message) -> None:
        """Queue a message that promises nothing about this node's disk."""
        self.next_ready.send_now.append(message)

    def send_once_durable(self, message: Message) -> None:
        """Queue a message that leaves once everything decided so far is on this node's disk."""
        self.next_ready.send_after_persist.append(message)

    def store(self, segment: Segment) -> None:
        """Append to the log, and have it persisted."""
        self.log.append(segment)
        self.next_ready.segments.append(segment)
        body = segment.batch.config
        if body is not None:
            self.history.append(segment.first_index, Membership.decode(body))
            self.membership_changed()

    def membership_changed(self) -> None:
        """The newest membership in the log is another one than before, and counts at once (thesis 4.1)."""
        self.membership = self.history.newest
        self.peers = self.membership.peers_of(self.node_id)
        if self.leader_state is not None:
            leader.members_changed(self, self.leader_state)
        elif self.role in (FOLLOWER, LEARNER):
            self.role = self._passive_role()
        elif not self.history.may_campaign(self.node_id):
            self.become_follower(self.term, NO_NODE)

    def truncate_conflict(self, from_index: int) -> None:
        """Drop the entries from `from_index` on: they are another leader's and were never committed (paper 5.3)."""
        require(from_index > self.commit_index, f"entry {from_index} is committed and cannot be replaced")
        self.log.truncate(from_index)
        self._unstable.truncate(from_index)
        kept = [s for s in self.next_ready.segments if s.first_index < from_index]
        if kept and kept[-1].last_index >= from_index:
            kept[-1] = kept[-1].slice(kept[-1].first_index, from_index - 1)
        self.next_ready.segments = kept
        if self.history.truncate(from_index):
            self.membership_changed()

    def drop_log(self) -> None:
        """Note that the entries of all writes under way were dropped from the log."""
        require(not self.next_ready.segments, "cannot drop the log: the next Ready has entries to persist")
        self._unstable.truncate(1)

    def skip_to(self, index: int) -> None:
        """The state machine has the entries up to `index` from a snapshot."""
        self.commit_index = self.verified_index = max(self.commit_index, index)
        self.applied_index = self._applying_index = index
        self.restoring = 0

    def commit_to(self, index: int) -> None:
        """The entries up to `index` are committed."""
        if index > self.commit_index:
            if index > self.log.last_index:
                raise InvariantViolation(f"commit index {index} is after the last log index {self.log.last_index}")
            self.commit_index = index
            if self.history.committed(index) and self.role in (FOLLOWER, LEARNER):
                self.role = self._passive_role()

    def confirm_read(self, context: int, index: int) -> None:
        """Confirm a read that this node has asked for."""
        self.next_ready.reads.append(ReadState(context, index))

    def fail_reads(self, contexts: list[int]) -> None:
        """Give up reads that this node has asked for, because nobody will confirm them."""
        self.next_ready.reads_failed += contexts
