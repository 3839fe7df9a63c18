"""The checks after every event find planted bugs in the event that has them, before any client could notice."""

import math
from unittest import mock

import pytest

from fastkv._core.codes import Kind, Opcode
from fastkv._core.log.command import encode_command
from fastkv._core.redis.encoding.requests import ClientFlag, CommandBatch
from fastkv.kv.checkpointer import Checkpointer
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.redis.command_leader import CommandLeader
from fastkv.node.redis.command_path import CommandPath
from fastkv.node.requests.native_path import NativePath
from fastkv.node.requests.proposer import Proposer
from fastkv.node.requests.sequencer import LogState
from fastkv.raft import RaftLog
from fastkv.raft.progress import Progress
from fastkv.support.invariants import InvariantViolation
from tests.sim.lab import ORDERLY, SNAPSHOTS, Lab
from tests.sim.oracle import Violation
from tests.sim.redis_clients import RedisClient

pytestmark = pytest.mark.interpreted

MAY_BLOCK = ClientFlag.MAY_BLOCK
PINNED = LogState.PINNED


def execute(lab, machine, command):
    """Send a Redis command from a new client, and return its reply."""
    client = RedisClient(lab.events.count, lab)
    client.stopped = True
    client.send(machine.process, [command.encode().split()])
    lab.wait(lambda: bool(client.requests) and client.requests[-1].status is not None, command)
    return client.requests[-1].payload


# -- lost wake-ups -----------------------------------------------------------------------------------------------------


def idle_node():
    lab = Lab(1, nodes=1, **ORDERLY)
    node = lab.ready()
    lab.pass_time(2)
    return lab, node


def expire_fields():
    lab, node = idle_node()
    for step in range(8):       # at any point of a sleep
        ttl_ms = (20 + step) * lab.plan.tick_us // 1000
        assert execute(lab, node, f"HSETEX h PX {ttl_ms} FIELDS 1 f v") == b":1\r\n"
        lab.wait(lambda: node.process.state.table.get(b"h") is None, "the field's expiry")


def delete_awaited_stream():
    lab, node = idle_node()
    assert execute(lab, node, "XGROUP CREATE s g 0 MKSTREAM") == b"+OK\r\n"
    process, batch, replies = node.process, CommandBatch(), []
    command = b"XREADGROUP GROUP g c BLOCK 0 STREAMS s >".split()
    batch.add(process.sink, process.sink.expect(lambda *reply: replies.append(reply[3])), [command], flags=MAY_BLOCK)
    process.later(1, process.node.commands.block, batch, 0)
    lab.pass_time(2)
    assert replies == []
    process.ask(Opcode.DELETE, encode_command(Kind.ENTRY_DELETE, b"s"), lambda *reply: None)
    lab.wait(lambda: bool(replies), "the reply")
    assert replies[0].startswith(b"-NOGROUP")


@pytest.mark.parametrize("scenario", [expire_fields, delete_awaited_stream])
def test_an_idle_node_wakes_up(scenario):
    scenario()


def test_a_sleep_past_the_deadline_of_a_field_is_caught():
    bug = mock.patch.object(CommandPath, "ms_until_field_expiry", return_value=math.inf)
    with bug, pytest.raises(Violation, match="although it has work"):
        expire_fields()


def test_a_group_reader_that_misses_a_deletion_is_caught():
    bug = mock.patch.object(CommandLeader, "follow_applied", CommandLeader._release_confirmed)
    with bug, pytest.raises(Violation, match="waits for the deleted stream"):
        delete_awaited_stream()


def test_a_reply_that_does_not_wake_the_node_is_caught():
    lab, node = idle_node()
    lab.wait(lambda: not node.process._iteration_pending, "the node to sleep", step_us=100)
    sink = node.process.sink
    node.process.later(1, sink.reply, sink.expect(lambda *reply: None), Opcode.GET, 0, 0, b"")
    with pytest.raises(Violation, match="although it has work"):
        lab.pass_time(1)


# -- invariants --------------------------------------------------------------------------------------------------------


def add(field, amount):
    return lambda self: setattr(self, field, getattr(self, field) + amount)


MISTAKES = {
    "match < next <= last index + 1": (Progress, "sent", add("next", 1000)),
    "the size is the segments' sum": (RaftLog, "evict", add("nbytes_in_memory", -1)),
    "the size of the batches is their sum": (NativePath, "_start_attempt", add("_nbytes", 1)),
    "batches that have left the queue have freed it": (Proposer, "route_waiting", add("_waiting_bytes", 1)),
    "finished batches have freed their memory": (CommandPath, "_finish", add("_nbytes", 1)),
    "exactly a paused command pins the state": (CommandLeader, "_finish", lambda self: self._sequencer._move(PINNED)),
    "stored changes have freed their budget": (Checkpointer, "_checkpoint_done", add("_frozen_store_bytes", 1)),
    "the log's time was set by an applied entry": (ClusterTime, "applied", add("_written_term", 1000)),
}
"""For each invariant, a method and what it does wrong at its end."""


@pytest.mark.parametrize("invariant", MISTAKES)
def test_a_mistake_fails_its_invariant_in_the_same_event(invariant):
    owner, name, mistake = MISTAKES[invariant]
    lab = Lab(1, **ORDERLY, **SNAPSHOTS)
    method, events = getattr(owner, name), []

    def faulty(self, *arguments):
        result = method(self, *arguments)
        mistake(self)
        events.append(lab.events.count)
        return result

    def use_the_cluster():
        follower = lab.others(lab.ready())[0]
        for _ in range(100):
            lab.put(follower)
            execute(lab, follower, "INCR n")

    with mock.patch.object(owner, name, faulty), pytest.raises(InvariantViolation) as caught:
        use_the_cluster()
    assert str(caught.value) == invariant
    assert events[0] == lab.events.count
