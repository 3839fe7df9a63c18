"""The leader: replication (thesis 3.5, pipelined as in 10.2.1), the commit rule (3.6.2), check-quorum (6.2)."""

from typing import TYPE_CHECKING

from fastkv._core.log.entry import BatchBuilder, EntryBatch
from fastkv.model.raft_log_types import Segment
from fastkv.raft import conf_change, leader_transfer, quorum, snapshots
from fastkv.raft.leader_state import LeaderState
from fastkv.raft.messages import APPEND, HEARTBEAT, READ_INDEX_REPLY, Message
from fastkv.raft.progress import FETCHING, NEEDS_SNAPSHOT, PROBE, REPLICATE, Progress
from fastkv.raft.types import LEADER
from fastkv.support.invariants import InvariantViolation

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft

NOOP_KIND = 0
UNLIMITED_TICKS = 1 << 30


def become_leader(raft: Raft) -> None:
    """Become the leader after winning an election, and append a no-op entry or a new cluster's first membership.

    A leader learns what is committed only by committing an entry of its own term (thesis 3.6.2).
    """
    state = LeaderState(
        raft.log.last_index + 1,
        raft.peers,
        ticks=raft.ticks,
        newest_round=raft.newest_round,
        leader_lease_ns=raft.parameters.leader_lease_ns,
    )
    raft.role, raft.leader, raft.leader_state = LEADER, raft.node_id, state
    _classify_peers(raft, state)
    if raft.promotion is not None:
        conf_change.append_membership(raft, state, raft.promotion)
        raft.promotion = None
        return
    if raft.first_membership is not None:       # the voters stay the same, so it needs no earlier commit (4.1)
        conf_change.append_membership(raft, state, raft.first_membership)
        return
    noop = BatchBuilder()
    noop.append(NOOP_KIND, b"")
    append(raft, state, noop.take())


def append(raft: Raft, state: LeaderState, batch: EntryBatch) -> int:
    """Append a batch to the leader's log and return its first index. The next Ready sends and persists it."""
    first = raft.log.last_index + 1
    segment = Segment(first, raft.term, batch)
    raft.store(segment)
    state.uncommitted.appended(segment.last_index, segment.nbytes)
    state.replicate_due = True
    return first


def tick(raft: Raft, state: LeaderState) -> None:
    """Advance the leader's timers: send heartbeats, and step down without a quorum."""
    parameters = raft.parameters
    leader_transfer.tick(raft, state)
    if raft.leader_state is not state:
        return
    _tick_deferred(raft, state)
    state.since_quorum_check += 1
    if state.since_quorum_check >= parameters.election_ticks:
        state.since_quorum_check = 0
        if parameters.check_quorum and not _quorum_active(raft, state):
            # A partitioned leader must not keep its clients waiting (thesis 6.2).
            raft.become_follower(raft.term, "")
            return
        state.catch_up_index, state.next_catch_up_index = state.next_catch_up_index, raft.log.last_index
        state.past_indexes.append(raft.log.last_index)
        conf_change.promote_learners(raft, state)
    state.since_heartbeat += 1
    if state.since_heartbeat >= parameters.heartbeat_ticks:
        state.since_heartbeat = 0
        for peer, progress in state.progress.items():
            progress.check_due = peer not in state.deferred.entries     # its batch has only just been sent
        _raise_low_water(raft, state)
        send_heartbeats(raft, state, raft.peers)
        _release_committed(raft, state)


def _release_committed(raft: Raft, state: LeaderState) -> None:
    """Send the committed entries to the learners in other sites."""
    state.released_index = raft.commit_index
    for peer in state.remote_learners:
        send_entries(raft, state, peer)


def set_feeder(state: LeaderState, peer: str, feeder: str) -> None:
    """Let a learner in another site be supplied by a neighbour, or by the leader if `feeder` is empty."""
    progress = state.progress[peer]
    if progress.feeder != feeder:
        progress.feeder = feeder
        progress.become_probe()     # what is in flight on the previous route may be lost or overtaken
        _order_remote_learners(state)


def _order_remote_learners(state: LeaderState) -> None:
    learners = [peer for peer, progress in state.progress.items() if progress.is_remote_learner]
    state.remote_learners = sorted(learners, key=lambda peer: state.progress[peer].feeder)


def _last_for_remote_learner(state: LeaderState, progress: Progress) -> int:
    """Return the last entry that a learner in another site may be sent. Its probes are empty, to spare the line."""
    if progress.state != REPLICATE or progress.awaits_feeder or progress.fitness == FETCHING:
        return 0
    if not progress.feeder:
        return state.released_index
    feeder = state.progress[progress.feeder]
    return min(state.released_index, feeder.next - 1 if feeder.state == REPLICATE else feeder.match)


def _base_for(raft: Raft, state: LeaderState, progress: Progress) -> int:
    """Return the last entry that a follower can get only in a snapshot. A probe needs no entries from a feeder."""
    if progress.feeder and progress.state != PROBE:
        feeder = state.progress[progress.feeder]
        return max(raft.log.base_index, min(feeder.base_index, feeder.match))
    return raft.log.base_index


def _tick_deferred(raft: Raft, state: LeaderState) -> None:
    """End the deferrals or extend them. An extended one gets a batch per heartbeat, and ends after a quorum check."""
    deferred, heartbeat_ticks, last_index = state.deferred, raft.parameters.heartbeat_ticks, raft.log.last_index
    may_extend = deferred.may_extend(raft.ticks, raft.commit_index, last_index, raft.is_contended)
    is_heartbeat = state.since_heartbeat + 1 >= heartbeat_ticks
    if not may_extend or (is_heartbeat and state.since_quorum_check < heartbeat_ticks):
        resume_deferred(raft, state)
        return
    _resume_rounds(raft, state)
    if is_heartbeat:
        for peer in raft.peers:
            if peer in deferred.entries:
                deferred.entries.remove(peer)
                send_entries(raft, state, peer)
                if state.progress[peer].next > last_index:      # otherwise it has to catch up
                    deferred.entries.add(peer)


def skippable_ticks(raft: Raft, state: LeaderState) -> int:
    """Return how many ticks may be processed in one step: those until the next heartbeat, if there are peers."""
    if state.transfer is not None or (state.deferred.rounds and state.reads.in_flight):
        return 1
    until_heartbeat = raft.parameters.heartbeat_ticks - state.since_heartbeat if raft.peers else UNLIMITED_TICKS
    if state.deferred.entries and state.deferred.withholds_entries(raft.log.last_index, state.progress):
        return state.deferred.skippable_ticks(raft.ticks, raft.commit_index, raft.log.last_index, until_heartbeat)
    return until_heartbeat


def resume_deferred(raft: Raft, state: LeaderState) -> None:
    """Send the deferred followers what they missed, and stop deferring them."""
    if state.deferred.entries:
        state.replicate_due |= state.deferred.withholds_entries(raft.log.last_index, state.progress)
        state.deferred.entries.clear()
    _resume_rounds(raft, state)


def _resume_rounds(raft: Raft, state: LeaderState) -> None:
    deferred = state.deferred
    if deferred.rounds:
        for peer in raft.peers:
            if peer in deferred.rounds and state.reads.in_flight:
                _send_heartbeat(raft, state, peer)
        deferred.rounds.clear()


def _quorum_active(raft: Raft, state: LeaderState) -> bool:
    since = raft.ticks - raft.quorum_ticks
    active = {peer: True for peer in (raft.node_id, *raft.peers) if active_since(raft, state, peer, since)}
    active.update({peer: True for peer, progress in state.progress.items() if progress.last_busy_tick >= since})
    return quorum.tally(raft.membership.voters, active, raft.membership.outgoing) == quorum.WON


def is_active(raft: Raft, state: LeaderState, node_id: str) -> bool:
    """Return whether a member has sent a message within the last election timeout."""
    return active_since(raft, state, node_id, raft.ticks - raft.parameters.election_ticks)


def active_since(raft: Raft, state: LeaderState, node_id: str, since: int) -> bool:
    """Return whether a member has sent a message at or after tick `since`."""
    if node_id == raft.node_id:
        return True
    progress = state.progress.get(node_id)
    return progress is not None and progress.last_active_tick >= since


def caught_up(state: LeaderState, node_id: str) -> bool:
    """Return whether a member has every entry that the log had one to two election timeouts ago.

    This is the catch-up test of thesis 4.2.1, measured in time instead of rounds: sending the rest takes less than an
    election timeout. A member in another site gets `REMOTE_TIMEOUTS`.
    """
    progress = state.progress.get(node_id)
    if progress is None or progress.state != REPLICATE:
        return False
    return progress.match >= (state.past_indexes[0] if progress.is_remote else state.catch_up_index)


def members_changed(raft: Raft, state: LeaderState) -> None:
    """Start replicating to new members, stop for removed ones, and commit what the new majority has."""
    # A new member is first probed with the entry that adds it.
    state.progress = {
        peer: state.progress.get(peer) or Progress(raft.log.last_index, raft.ticks) for peer in raft.peers
    }
    _classify_peers(raft, state)
    if state.transfer is not None and state.transfer.to not in raft.membership.voters:
        state.transfer = None
    if raft.membership.outgoing:
        state.leader_lease.expire()     # a majority of the new voters may have granted less
    state.replicate_due = True
    resume_deferred(raft, state)
    maybe_commit(raft, state)


def send_heartbeats(raft: Raft, state: LeaderState, peers: tuple[str, ...]) -> None:
    """Start a new heartbeat round. A reply acknowledges that round and all earlier ones."""
    raft.newest_round = newest_round = raft.newest_round + 1
    state.leader_lease.round_sent(newest_round, raft.now_ns)
    state.reads.begin(newest_round, raft.commit_index)
    if len(raft.membership.voters) == 1:        # it may be its own majority
        _acknowledged(raft, state, raft.node_id, newest_round)
    else:
        state.reads.acked_rounds[raft.node_id] = newest_round
    for peer in peers:
        if peer not in state.deferred.rounds:
            _send_heartbeat(raft, state, peer)


def _send_heartbeat(raft: Raft, state: LeaderState, peer: str) -> None:
    raft.send(
        Message(
            HEARTBEAT,
            raft.node_id,
            peer,
            raft.term,
            index=state.progress[peer].match,
            commit=raft.commit_index,
            context=raft.newest_round,
            low_water=raft.low_water,
        )
    )


def _raise_low_water(raft: Raft, state: LeaderState) -> None:
    """Advance the low-water mark to the last entry that is on every member's disk.

    It never decreases: a member that falls below it has lost its disk.
    """
    lowest = raft.log.durable_index
    for progress in state.progress.values():
        if progress.match < lowest:
            lowest = progress.match
    raft.low_water = max(raft.low_water, lowest)


def replicate(raft: Raft, state: LeaderState) -> None:
    """Start any pending read round, and send each follower what its window allows. Called before each Ready."""
    if state.reads.round_due:
        send_heartbeats(raft, state, state.prompt_peers)
    if state.replicate_due:
        state.replicate_due = False
        for peer in raft.peers:
            send_entries(raft, state, peer)


def send_entries(raft: Raft, state: LeaderState, peer: str, *, even_empty: bool = False) -> None:
    """Send the entries that a follower lacks, as far as probing and the window allow.

    Entries beyond the size of one APPEND are left for the next Ready, because filling a window can take a long time.
    """
    progress = state.progress[peer]
    parameters = raft.parameters
    budget = parameters.max_append_bytes
    if peer in state.deferred.entries or (progress.state == PROBE and progress.probing):
        return
    last = _last_for_remote_learner(state, progress) if progress.is_remote_learner else raft.log.last_index
    # A neighbour's messages queue behind its feeder's window. With the same window, it could never draw level.
    window_bytes = parameters.max_inflight_bytes * (2 if progress.feeder else 1)
    while progress.inflight_bytes < window_bytes:
        first = progress.next
        if first <= _base_for(raft, state, progress):
            if progress.state != NEEDS_SNAPSHOT:       # otherwise each heartbeat reply repeats the notice
                _needs_snapshot(raft, state, peer)
            return
        if first > last and not even_empty:
            return
        count = min(parameters.max_append_entries, last - first + 1)
        segments = raft.log.slice(first, parameters.max_append_bytes, count) if count > 0 else []
        _send_append(raft, peer, first - 1, segments)
        nbytes = sum(segment.nbytes for segment in segments)
        if segments or progress.state == PROBE:
            progress.sent(segments[-1].last_index if segments else first - 1, nbytes)
            progress.last_sent_tick = raft.ticks
        if progress.state == PROBE or progress.next > last:
            return
        budget -= nbytes
        if budget <= 0:
            state.replicate_due = True
            return


def _needs_snapshot(raft: Raft, state: LeaderState, peer: str) -> None:
    """Tell a follower to fetch a snapshot. One that is fed waits until its feeder can make that snapshot."""
    progress = state.progress[peer]
    progress.require_snapshot()
    index = _base_for(raft, state, progress)
    if not progress.awaits_feeder and (not progress.feeder or state.progress[progress.feeder].match >= index):
        snapshots.send_snapshot_required(raft, peer, index)


def _send_append(raft: Raft, peer: str, prev_index: int, segments: list[Segment]) -> None:
    """Send the entries after `prev_index`, which must be in the log or be its base."""
    prev_term = raft.log.term(prev_index)
    if prev_term is None:
        raise InvariantViolation(f"entry {prev_index} is neither in the log nor its base")
    raft.send(
        Message(
            APPEND,
            raft.node_id,
            peer,
            raft.term,
            index=prev_index,
            log_term=prev_term,
            commit=raft.commit_index,
            low_water=raft.low_water,
            segments=segments,
        )
    )


def handle_append_reply(raft: Raft, message: Message) -> None:
    """Handle a follower's acknowledgement of durable entries, or its rejection of a mismatched APPEND."""
    state = raft.leader_state
    if state is None or (progress := state.progress.get(message.frm)) is None:
        return
    if message.reject:
        # Also skip the leader's terms that the follower's log cannot contain (end of paper 5.3).
        next_index = raft.log.find_conflict_by_term(message.hint_index, message.hint_term)[0] + 1
        if progress.rejected(message.index, next_index):
            state.deferred.entries.discard(message.frm)
            send_entries(raft, state, message.frm, even_empty=True)
        return
    if message.index > raft.log.last_index:
        return                      # no member can have acknowledged it in this term
    was_replicating = progress.state == REPLICATE
    if progress.acknowledged(message.index):
        if message.index > raft.commit_index:
            maybe_commit(raft, state)
            if raft.leader_state is not state:
                return              # the commit removed this leader
        leader_transfer.maybe_send_timeout_now(raft, state)
        if message.frm not in state.progress:
            return                  # the commit removed the follower
    if not was_replicating or progress.next <= raft.log.last_index:
        send_entries(raft, state, message.frm)


def handle_heartbeat_reply(raft: Raft, message: Message) -> None:
    """Handle a heartbeat reply: acknowledge read rounds, and check for lost messages."""
    state = raft.leader_state
    if state is None or (progress := state.progress.get(message.frm)) is None:
        return
    if message.context > state.reads.acked_rounds.get(message.frm, 0):
        state.leader_lease.granted(message.frm, message.hint_index)
        _acknowledged(raft, state, message.frm, message.context)
    # Check only once per heartbeat interval, not per read round: entries that are waiting for a disk are not lost.
    if not progress.check_due:
        return
    progress.check_due = False
    progress.has_replied_behind = not caught_up(state, message.frm)
    if progress.is_remote_learner:
        progress.fitness = message.hint_term
        progress.base_index, progress.commit_index = message.low_water, message.commit
    if progress.next <= _base_for(raft, state, progress):
        _needs_snapshot(raft, state, message.frm)
    elif progress.state != REPLICATE or _may_have_lost_entries(raft, progress):
        # A probe or pipelined entries are unacknowledged: they may be in flight, or they or the reply may be lost. An
        # empty APPEND finds out. It is acknowledged if all earlier entries arrived, and rejected otherwise.
        _send_append(raft, message.frm, progress.next - 1, [])


def _may_have_lost_entries(raft: Raft, progress: Progress) -> bool:
    if progress.is_remote_learner and raft.ticks - progress.last_sent_tick <= raft.parameters.heartbeat_ticks:
        return False        # that batch finds out too
    return progress.match < progress.next - 1


def handle_read_index(raft: Raft, message: Message) -> None:
    """Handle a follower's request for a read index.

    Like a heartbeat reply, the request proves that the follower was in this term after its reads arrived. So no round
    is needed if the leader and this follower form a majority, as they do in a cluster of three.
    """
    state = raft.leader_state
    if state is None:
        return
    if message.frm in state.progress:
        state.deferred.readers_until[message.frm] = raft.ticks + raft.parameters.election_ticks
    if message.frm in state.deferred.entries:        # its reads need the deferred entries
        state.deferred.entries.remove(message.frm)
        send_entries(raft, state, message.frm)
    witnesses = {raft.node_id: True, message.frm: not message.reject}
    confirmed = quorum.tally(raft.membership.voters, witnesses, raft.membership.outgoing) == quorum.WON
    if confirmed and state.knows_commit(raft.commit_index):
        _send_read_index(raft, message.frm, message.context, raft.commit_index)
        if message.frm not in state.prompt_peers:
            _release_committed(raft, state)
    else:
        request_read_index(raft, state, message.frm, message.context)


def request_read_index(raft: Raft, state: LeaderState, node_id: str, context: int) -> None:
    """Queue a read index request from a member, or from the leader itself, for the next round (thesis 6.4)."""
    knows_commit = state.knows_commit(raft.commit_index)
    if not state.reads.add(node_id, context, knows_commit=knows_commit) and node_id == raft.node_id:
        raft.fail_reads([context])


def _acknowledged(raft: Raft, state: LeaderState, node_id: str, round_number: int) -> None:
    """Record a member's acknowledgement of a round, and confirm the round once a majority has acknowledged it."""
    others = state.voting_peers
    is_majority = others is not None and len(others) <= 2 and node_id in raft.membership.voters
    is_sent = round_number <= raft.newest_round
    confirmed = state.reads.acknowledged(node_id, round_number, raft.membership, is_majority=is_majority and is_sent)
    if confirmed:
        state.leader_lease.round_confirmed(confirmed, state.reads.acked_rounds)
        if state.reads.in_flight:
            confirm_reads(raft, state, confirmed)
            if raft.parameters.defers_followers and node_id != raft.node_id:
                for peer in state.deferred.confirmed(confirmed, state.prompt_peers, state.reads.acked_rounds):
                    if state.reads.in_flight:
                        _send_heartbeat(raft, state, peer)


def confirm_reads(raft: Raft, state: LeaderState, round_number: int) -> None:
    """Confirm the reads of this round and earlier ones: this member was still the leader when the round began."""
    for request in state.reads.pop_confirmed(round_number):
        if request.node_id == raft.node_id:
            raft.confirm_read(request.context, request.index)
        else:
            _send_read_index(raft, request.node_id, request.context, request.index)
            if request.node_id not in state.prompt_peers:
                _release_committed(raft, state)


def _send_read_index(raft: Raft, to: str, context: int, index: int) -> None:
    commit = raft.commit_index
    raft.send(Message(READ_INDEX_REPLY, raft.node_id, to, raft.term, index=index, commit=commit, context=context))


def maybe_commit(raft: Raft, state: LeaderState) -> None:
    """Commit the last entry that is on a majority of disks, if it is from this term (thesis 3.6.2, figure 3.7)."""
    index = quorum_match_index(raft, state, raft.log.durable_index)
    if index > raft.commit_index and index >= state.first_index:
        raft.commit_to(index)
        state.uncommitted.committed(index)
        state.reads.committed()
        if raft.parameters.defers_followers and state.transfer is None:
            state.replicate_due |= state.deferred.committed(index, state.progress)
        conf_change.maybe_finish_change(raft, state)
        leader_transfer.maybe_send_timeout_now(raft, state)


def quorum_match_index(raft: Raft, state: LeaderState, own_index: int) -> int:
    """Return the last index that is on a majority of disks, assuming that the leader has `own_index`."""
    if state.voting_peers is not None:
        indexes = [progress.match for progress in state.voting_peers]
        indexes.append(own_index)
        return quorum.majority_value(indexes)
    matches = {peer: progress.match for peer, progress in state.progress.items()}
    matches[raft.node_id] = own_index
    return quorum.reached(raft.membership.voters, matches, raft.membership.outgoing)


def _classify_peers(raft: Raft, state: LeaderState) -> None:
    for peer, progress in state.progress.items():
        progress.is_remote = raft.membership.is_remote(raft.node_id, peer)
        progress.is_remote_learner = progress.is_remote and not raft.membership.votes(peer)
    for peer, progress in state.progress.items():
        feeder = state.progress.get(progress.feeder)
        if not progress.is_remote_learner:
            progress.awaits_feeder = False
            set_feeder(state, peer, "")
        elif progress.feeder and (feeder is None or not feeder.is_remote_learner):
            progress.awaits_feeder = True
            set_feeder(state, peer, "")
    _order_remote_learners(state)
    state.prompt_peers = tuple([peer for peer in raft.peers if not state.progress[peer].is_remote_learner])
    voters = raft.membership.voters
    is_usual = raft.node_id in voters and not raft.membership.outgoing
    state.voting_peers = [state.progress[voter] for voter in voters if voter != raft.node_id] if is_usual else None
