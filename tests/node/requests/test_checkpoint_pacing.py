"""Writes that arrive faster than a checkpoint is written are slowed down, and not rejected."""

from itertools import islice

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.kv.store import StoreUnavailable
from fastkv.raft import Message
from fastkv.raft.messages import HEARTBEAT
from tests.kv.machine import put
from tests.node.conftest import Bench
from tests.node.peers import append
from tests.node.requests.leader import Cluster

MEMTABLE_BYTES = 1 << 20


class SlowStore(Cluster):
    """A leader whose checkpoint of 400 keys advances only on request."""

    def __init__(self):
        super().__init__(memtable_bytes=MEMTABLE_BYTES, value_limit_bytes=8000)
        self.step(60)
        self.fill(400)
        begin = self.store.checkpoint

        def checkpoint(changes, meta, done):
            begin(changes, meta, done)
            self.unwritten = changes.data()

        self.store.checkpoint = checkpoint
        self.machine.checkpointer.start()

    def grow(self, memtables):
        while self.machine.table.active_bytes <= memtables * MEMTABLE_BYTES:
            answers = self.put(b"k%d" % self.machine.revision, bytes(8000))
            self.step(3, stores=False)
            assert answers[0][0] == Status.OK

    def advance(self, keys, ticks):
        for _ in range(ticks):
            assert len(list(islice(self.unwritten, keys))) == keys
            self.step(stores=False)

    def write(self):
        return [self.put(b"k"), self.redis(b"incr", b"n")]


def statuses(writes):
    return [answers[0][0] for answers in writes if answers]


@pytest.mark.parametrize(("keys", "ticks"), [(30, 11), (0, 5), (1, 50)], ids=["catches-up", "stalls", "crawls"])
def test_writes_yield_briefly_to_a_checkpoint_that_lags(keys, ticks):
    cluster = SlowStore()
    cluster.grow(1.2)
    writes = cluster.write()
    cluster.advance(keys=1, ticks=5)
    assert statuses(writes) == []
    cluster.advance(keys, ticks)
    assert statuses(writes) == [Status.OK] * 2


def test_a_checkpoint_that_keeps_up_delays_no_write():
    cluster = SlowStore()
    cluster.grow(0.8)
    writes = cluster.write()
    cluster.advance(keys=1, ticks=5)
    assert statuses(writes) == [Status.OK] * 2


@pytest.mark.parametrize("fails", [False, True])
def test_writes_wait_at_the_memtable_s_limit_unless_checkpoints_fail(fails):
    cluster = SlowStore()
    cluster.grow(2)
    if fails:
        cluster.store.fail(StoreUnavailable("no connection"))
    writes = cluster.write()
    cluster.step(cluster.node.parts.parameters.leader_wait_ticks, stores=False)
    assert statuses(writes) == [Status.OVERLOADED] * 2 * fails
    assert [cluster.finish(answers)[0] for answers in writes] == [Status.OVERLOADED if fails else Status.OK] * 2


def test_a_follower_s_writes_wait_for_its_checkpoint(three: Bench):
    def step(count):
        for _ in range(count):
            three.receive(Message(HEARTBEAT, "node-2", "node-1", 1))
            three.ticks(1)
            three.sync()

    for index in (1, 2):
        append(three, put(b"%d" % index, bytes(3 * MEMTABLE_BYTES)), commit=index)
        step(5)
    assert three.machine.checkpointer.over_limit
    answers = three.put(b"k")
    step(three.node.parts.parameters.leader_wait_ticks)
    three.store.complete()
    step(5)
    assert answers == []
    assert len(three.wire.take(Opcode.FORWARD)) == 1
