"""The leader: replication (thesis 3.5, pipelined as in 10.2.1), the commit rule (3.6.2), check-quorum (6.2)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from fastkv._core.log.entry import BatchBuilder, EntryBatch
from fastkv.raft import conf_change, leader_transfer, quorum, snapshots
from fastkv.raft.leader_state import Office
from fastkv.raft.messages import APPEND, HEARTBEAT, READ_INDEX_REPLY, Message
from fastkv.raft.progress import CUT, PROBE, REPLICATE, Progress
from fastkv.raft.types import LEADER, InvariantBroken
from fastkv.raft_log_types import Segment

if TYPE_CHECKING:
    from fastkv.raft.raft import Raft

NOOP_KIND = 0
FOR_EVER = 1 << 30


def take_office(raft: Raft) -> None:
    """Begin to lead after a won election: announce it, and append the term's first entry.

    Only an entry of its own term tells a leader what is committed (thesis 3.6.2), so it appends a no-op at once.
    """
    office = Office(
        raft.log.last_index + 1,
        raft.peers,
        ticks=raft.ticks,
        newest_round=raft.newest_round,
        leader_lease_ns=raft.parameters.leader_lease_ns,
    )
    raft.role, raft.leader, raft.office = LEADER, raft.node_id, office
    noop = BatchBuilder()
    noop.append(NOOP_KIND, b"")
    append(raft, office, noop.take())


def append(raft: Raft, office: Office, batch: EntryBatch) -> int:
    """Append a batch to the leader's log; returns its first index. The next Ready sends and persists it."""
    first = raft.log.last_index + 1
    segment = Segment(first, raft.term, batch)
    raft.store(segment)
    office.uncommitted.appended(segment.last_index, batch.nbytes)
    office.replicate_due = True
    return first


def tick(raft: Raft, office: Office) -> None:
    """Send heartbeats; step down without a quorum."""
    parameters = raft.parameters
    leader_transfer.tick(raft, office)
    if raft.office is not office:
        return
    recall_spares(raft, office)
    office.since_quorum_check += 1
    if office.since_quorum_check >= parameters.election_ticks:
        office.since_quorum_check = 0
        if parameters.check_quorum and not _quorum_active(raft, office):
            # A leader that is cut off must not keep its clients waiting (thesis 6.2).
            raft.become_follower(raft.term, "")
            return
        office.mark, office.newer_mark = office.newer_mark, raft.log.last_index
        conf_change.promote_learners(raft, office)
    office.since_heartbeat += 1
    if office.since_heartbeat >= parameters.heartbeat_ticks:
        office.since_heartbeat = 0
        for progress in office.progress.values():
            progress.check_due = True
        send_heartbeats(raft, office)


def silent_ticks(raft: Raft, office: Office) -> int:
    """How many ticks may pass at once: until the next heartbeat, if there is anybody to hear it."""
    if office.transfer is not None or office.spares.entries or office.spares.rounds:
        return 1
    return raft.parameters.heartbeat_ticks - office.since_heartbeat if raft.peers else FOR_EVER


def recall_spares(raft: Raft, office: Office) -> None:
    """Send the spare followers what they have missed, and count on all followers again."""
    spares = office.spares
    if spares.entries:
        spares.entries.clear()
        office.replicate_due = True
    if spares.rounds:
        for peer in raft.peers:
            if peer in spares.rounds and office.reads.under_way:
                _send_heartbeat(raft, office, peer)
        spares.rounds.clear()


def _quorum_active(raft: Raft, office: Office) -> bool:
    active = {peer: True for peer in (raft.node_id, *raft.peers) if is_active(raft, office, peer)}
    return quorum.tally(raft.membership.voters, active, raft.membership.outgoing) == quorum.WON


def is_active(raft: Raft, office: Office, node_id: str) -> bool:
    """Whether a member has been heard from within an election timeout."""
    return was_heard(raft, office, node_id, raft.ticks - raft.parameters.election_ticks)


def was_heard(raft: Raft, office: Office, node_id: str, since: int) -> bool:
    """Whether a member has been heard from at tick `since` or later."""
    if node_id == raft.node_id:
        return True
    progress = office.progress.get(node_id)
    return progress is not None and progress.heard >= since


def caught_up(office: Office, node_id: str) -> bool:
    """Whether a member has all that the log had one to two election timeouts ago, and so will soon have all of it.

    These are the rounds of thesis 4.2.1, but measured in time: what is left to send takes less than an election
    timeout.
    """
    progress = office.progress.get(node_id)
    return progress is not None and progress.state == REPLICATE and progress.match >= office.mark


def members_changed(raft: Raft, office: Office) -> None:
    """Send the log to new members and not to removed ones, and commit what the new majority has."""
    # The first probe of a new member is the entry that adds it.
    office.progress = {
        peer: office.progress.get(peer) or Progress(raft.log.last_index, raft.ticks) for peer in raft.peers
    }
    if office.transfer is not None and office.transfer.to not in raft.membership.voters:
        office.transfer = None
    office.replicate_due = True
    recall_spares(raft, office)
    maybe_commit(raft, office)


def send_heartbeats(raft: Raft, office: Office) -> None:
    """Send heartbeats, as a new round: an answer confirms that round and all before it."""
    raft.newest_round = newest_round = raft.newest_round + 1
    office.leader_lease.round_sent(newest_round, raft.now_ns)
    office.reads.begin(newest_round, raft.commit_index)
    _acknowledged(raft, office, raft.node_id, newest_round)     # a single voter is its own majority
    _raise_low_water(raft, office)
    for peer in raft.peers:
        if peer not in office.spares.rounds:
            _send_heartbeat(raft, office, peer)


def _send_heartbeat(raft: Raft, office: Office, peer: str) -> None:
    raft.send(
        Message(
            HEARTBEAT,
            raft.node_id,
            peer,
            raft.term,
            index=office.progress[peer].match,
            commit=raft.commit_index,
            context=raft.newest_round,
            low_water=raft.low_water,
        )
    )


def _raise_low_water(raft: Raft, office: Office) -> None:
    """Note the last entry that every member has on disk. It only grows: who falls behind it has lost its disk."""
    lowest = raft.log.durable_index
    for progress in office.progress.values():
        if progress.match < lowest:
            lowest = progress.match
    raft.low_water = max(raft.low_water, lowest)


def replicate(raft: Raft, office: Office) -> None:
    """Before each Ready: start the read round that is due, and send every follower what its window allows."""
    if office.reads.round_due:
        send_heartbeats(raft, office)
    if office.replicate_due:
        office.replicate_due = False
        for peer in raft.peers:
            send_entries(raft, office, peer)


def send_entries(raft: Raft, office: Office, peer: str, *, even_empty: bool = False) -> None:
    """Send what the follower does not have yet, as far as probing or the window allow.

    Entries beyond the size of one APPEND go with the next Ready, because it can take long to fill a window.
    """
    progress = office.progress[peer]
    parameters = raft.parameters
    room = parameters.max_append_bytes
    if peer in office.spares.entries or (progress.state == PROBE and progress.probing):
        return
    while progress.inflight_bytes < parameters.max_inflight_bytes:
        first = progress.next
        if first <= raft.log.base_index:
            if progress.state != CUT:       # else it was told, and is told again with every heartbeat that it answers
                _needs_snapshot(raft, progress, peer)
            return
        segments = raft.log.slice(first, parameters.max_append_bytes, parameters.max_append_entries)
        if not segments and not even_empty:
            return
        _send_append(raft, peer, first - 1, segments)
        nbytes = sum(segment.nbytes for segment in segments)
        if segments or progress.state == PROBE:
            progress.sent(segments[-1].last_index if segments else first - 1, nbytes)
        if progress.state == PROBE or not segments:
            return
        room -= nbytes
        if room <= 0 and progress.next <= raft.log.last_index:
            office.replicate_due = True
            return


def _needs_snapshot(raft: Raft, progress: Progress, peer: str) -> None:
    progress.cut_off()
    snapshots.tell_cut(raft, peer)


def _send_append(raft: Raft, peer: str, prev_index: int, segments: list[Segment]) -> None:
    """Send the entries behind `prev_index`, which is in the log or its base."""
    prev_term = raft.log.term(prev_index)
    if prev_term is None:
        raise InvariantBroken(f"entry {prev_index} is neither in the log nor its base")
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


def heard_append_reply(raft: Raft, message: Message) -> None:
    """A follower has entries durable, or refuses because its log does not match."""
    office = raft.office
    if office is None or (progress := office.progress.get(message.frm)) is None:
        return
    if message.reject:
        # Skip our own terms that the follower's log cannot have, too (paper 5.3, end).
        next_index = raft.log.last_not_above(message.hint_index, message.hint_term)[0] + 1
        if progress.refused(message.index, next_index):
            office.spares.entries.discard(message.frm)
            send_entries(raft, office, message.frm, even_empty=True)
        return
    if message.index > raft.log.last_index:
        return                      # no member can have acknowledged it in this term
    was_replicating = progress.state == REPLICATE
    if progress.acknowledged(message.index):
        if message.index > raft.commit_index:
            maybe_commit(raft, office)
            if raft.office is not office:
                return              # the commit has removed this leader
        leader_transfer.go_on(raft, office)
        if message.frm not in office.progress:
            return                  # or the follower's
    if not was_replicating or progress.next <= raft.log.last_index:
        send_entries(raft, office, message.frm)


def heard_heartbeat_reply(raft: Raft, message: Message) -> None:
    """A follower accepts this leader: that confirms read rounds, and is the occasion to look for lost messages."""
    office = raft.office
    if office is None or (progress := office.progress.get(message.frm)) is None:
        return
    _acknowledged(raft, office, message.frm, message.context)
    # Once an interval is enough, however many read rounds there are: entries that wait for a disk are not lost.
    if not progress.check_due:
        return
    progress.check_due = False
    if progress.next <= raft.log.base_index:
        _needs_snapshot(raft, progress, message.frm)
    elif progress.state == PROBE or (progress.state == REPLICATE and progress.match < progress.next - 1):
        # A probe, or what was sent ahead, is not answered. Perhaps it is under way, perhaps it or the answer is lost:
        # an empty APPEND behind it finds out. It is acknowledged if everything before it is there, and else refused.
        _send_append(raft, message.frm, progress.next - 1, [])


def heard_read_index(raft: Raft, message: Message) -> None:
    """A follower asks for a read index on behalf of its clients.

    The question shows that the follower was in this term after its reads had arrived, which is all that its answer to
    a heartbeat would. So if the two of them are a majority, as two of three are, no round is needed.
    """
    office = raft.office
    if office is None:
        return
    if message.frm in office.spares.entries:        # its reads wait for them
        office.spares.entries.remove(message.frm)
        send_entries(raft, office, message.frm)
    witnesses = {raft.node_id: True, message.frm: not message.reject}
    confirmed = quorum.tally(raft.membership.voters, witnesses, raft.membership.outgoing) == quorum.WON
    if confirmed and office.knows_commit(raft.commit_index):
        _send_read_index(raft, message.frm, message.context, raft.commit_index)
    else:
        ask(raft, office, message.frm, message.context)


def ask(raft: Raft, office: Office, node_id: str, context: int) -> None:
    """A member, or this leader itself, asks for a read index on behalf of its clients (thesis 6.4)."""
    knows_commit = office.knows_commit(raft.commit_index)
    if not office.reads.ask(node_id, context, knows_commit=knows_commit) and node_id == raft.node_id:
        raft.fail_reads([context])


def _acknowledged(raft: Raft, office: Office, node_id: str, round_number: int) -> None:
    """A member accepted this leader after that round began. If that makes a majority, the round is confirmed."""
    confirmed = office.reads.acknowledged(node_id, round_number, raft.membership)
    if confirmed:
        office.leader_lease.round_confirmed(confirmed)
        if office.reads.under_way:
            answer_reads(raft, office, confirmed)
            if raft.parameters.spares and node_id != raft.node_id:
                office.spares.confirmed(confirmed, raft.peers, office.reads.answered)


def answer_reads(raft: Raft, office: Office, round_number: int) -> None:
    """Answer the reads of that round and of those before: this member still led when it began."""
    for asked in office.reads.take(round_number):
        if asked.node_id == raft.node_id:
            raft.answer_read(asked.context, asked.index)
        else:
            _send_read_index(raft, asked.node_id, asked.context, asked.index)


def _send_read_index(raft: Raft, to: str, context: int, index: int) -> None:
    commit = raft.commit_index
    raft.send(Message(READ_INDEX_REPLY, raft.node_id, to, raft.term, index=index, commit=commit, context=context))


def maybe_commit(raft: Raft, office: Office) -> None:
    """Commit what a majority has on disk, if its last entry is of this term (thesis 3.6.2, figure 3.7)."""
    index = held_by_majority(raft, office, raft.log.durable_index)
    if index > raft.commit_index and index >= office.first_index:
        raft.commit_to(index)
        office.uncommitted.committed(index)
        office.reads.committed()
        if raft.parameters.spares and office.transfer is None:
            office.spares.committed(index, office.progress)
        conf_change.go_on(raft, office)
        leader_transfer.go_on(raft, office)


def held_by_majority(raft: Raft, office: Office, own_index: int) -> int:
    """The last entry that a majority has on disk, if the leader itself has everything up to `own_index`."""
    membership, progress, own_id = raft.membership, office.progress, raft.node_id
    if not membership.outgoing:     # nearly always, and asked with each answer of a follower
        return quorum.common([own_index if voter == own_id else progress[voter].match for voter in membership.voters])
    matches = {peer: known.match for peer, known in progress.items()}
    matches[own_id] = own_index
    return quorum.reached(membership.voters, matches, membership.outgoing)
