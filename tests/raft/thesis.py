"""Helpers for the tests that follow the sections of Ongaro's thesis: leaders, configurations and state comparison."""

import random
from collections import deque
from collections.abc import Iterable

from fastkv._core.codes import Kind
from fastkv._core.log.entry import BatchBuilder, EntryBatch
from fastkv.model.raft_log_types import Segment
from fastkv.raft import LEADER, Member, Membership, Message, Raft
from tests.raft.single_node import SingleNode


def leader(others: str = "bc", **parameters: int | bool) -> SingleNode:
    """Return member a as the leader of term 1, with entry 1 committed."""
    member = SingleNode(others=others, pre_vote=False, **parameters)
    member.lead_safely()
    return member


def voters(names: str, outgoing: str = "", learners: str = "") -> Membership:
    """Return a membership. Each member is named by one letter."""
    everybody = sorted({*names, *outgoing, *learners})
    return Membership(tuple(Member(name) for name in everybody), tuple(names), tuple(outgoing))


def config_batch(membership: Membership) -> EntryBatch:
    """Return a batch with one configuration entry."""
    builder = BatchBuilder()
    builder.append(Kind.ENTRY_CONFIG, membership.encode())
    return builder.take()


def config_entry(index: int, term: int, membership: Membership) -> Segment:
    """Return a segment with one configuration entry."""
    return Segment(index, term, config_batch(membership))


def all_acknowledge(member: SingleNode) -> list[Message]:
    """Let all peers acknowledge the log until it stops growing, and return the messages that the leader sends."""
    sent: list[Message] = []
    raft = member.raft
    while raft.role == LEADER and any(p.match < raft.log.last_index for p in raft.progress.values()):
        for peer in raft.peers:
            sent += member.acknowledge(peer, raft.log.last_index)
    return sent


def state_of(raft: Raft) -> object:
    """Return a comparable copy of all state, including the log, outbox, timers and random generator."""
    return _value(raft)


def _value(thing: object) -> object:
    if thing is None or isinstance(thing, int | str | bytes):
        return thing
    if isinstance(thing, random.Random):
        return thing.getstate()
    if isinstance(thing, EntryBatch):
        return thing.data
    if isinstance(thing, dict):
        return {key: _value(value) for key, value in thing.items()}
    if isinstance(thing, tuple | list | deque):
        return [_value(value) for value in thing]
    if isinstance(thing, set | frozenset):
        return sorted(thing)
    return {name: _value(getattr(thing, name)) for name in _attributes(thing)}


def _attributes(thing: object) -> Iterable[str]:
    """Return the names of an object's attributes, whether its class is compiled or not."""
    names = getattr(thing, "__mypyc_attrs__", None) or getattr(thing, "__slots__", None) or vars(thing)
    return [name for name in names if name not in ("__dict__", "_raft")]     # skip references back to the Raft object
