"""Edits of long strings give the results of whole writes, at a cost that does not depend on the length."""

import random
import struct

import pytest

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from tests.core.redis.differential import installed
from tests.core.redis.local import LIMITS, LaggingEngine, LocalEngine
from tests.core.redis.long_strings import KEYS, LONG, random_command
from tests.seeds import seeds

OK = b"+OK\r\n"
FAILING_SCRIPT = "redis.call('append', KEYS[1], 'lost') redis.call('setbit', KEYS[1], 1, 1) error()"


@installed
@pytest.mark.parametrize("seed", seeds(20))
def test_long_strings_behave_as_in_redis(compare, seed):
    compare(random_command, seed, count=600, events=True, normalise={"object encoding": lambda reply: reply.kind})


def history(seed, *, edits):
    """Return all replies and final records, with edits on entries in flight, or with whole writes on none."""
    rng, lag, local, requests = random.Random(seed), random.Random(seed), LaggingEngine(), []
    local.table.set_limits(LIMITS, version=11 if edits else 10)     # version 10 applies an edit as a whole write
    for _ in range(600):
        local.now_ms += 1
        kind, key = rng.random(), rng.choice(KEYS)
        if kind < 0.02:
            local.propose_other(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key.encode(), rng.randbytes(LONG + 9)))
        elif kind < 0.05:
            local.propose_other(Kind.ENTRY_TIME, struct.pack("<Q", local.now_ms))
        elif kind < 0.07:
            requests.append(local.propose(["pexpire", key, 5]))
        elif kind < 0.1:
            requests.append(local.propose(["eval", FAILING_SCRIPT, 1, key]))
        elif kind < 0.3:
            requests.append(local.propose(*(random_command(rng) for _ in range(5)), watches=()))
        else:
            requests += [local.submit([[b"append", key.encode(), b"same entry"]]), local.propose(random_command(rng))]
        local.drain(lag.randint(3, 6) if edits else 0)
    local.drain()
    return [request.reply for request in requests] + [local("get", key) for key in KEYS]


@pytest.mark.parametrize("seed", seeds(30, quick=3))
def test_edits_in_flight_give_the_results_of_whole_writes(seed):
    assert history(seed, edits=True) == history(seed, edits=False)


def cost_of(command, nbytes):
    """Return the work, and the bytes in the log, the history and the memtable, for commands on an edited string."""
    local = LocalEngine()
    table, entries = local.table, []
    assert local("set", "k", bytes(nbytes)) == OK
    local("append", "k", "x")
    local.apply = lambda entry: (entries.append(entry.nbytes), table.apply(entry, 0, 1, 1))
    before = table.work, table.history.nbytes, table.active_bytes
    for number in range(50):
        assert not local(command.format(number=number)).startswith(b"-")
    return table.work - before[0], sum(entries), table.history.nbytes - before[1], table.active_bytes - before[2]


@pytest.mark.parametrize(
    "command",
    [
        "setbit k {number} 1", "setrange k {number} abc", "append k abc", "bitfield k incrby u8 {number} 1",
        "getbit k {number}", "getrange k 5 50", "strlen k", "bitcount k 5 50", "bitpos k 1 5 50",
        "expire k 1{number}", "ttl k", "exists k", "type k", "memory usage k", "object encoding k", "setnx k v",
    ],
)  # fmt: skip
def test_the_cost_does_not_depend_on_the_length(command):
    assert cost_of(command, 990_000) == cost_of(command, 100_000)     # equally long replies


def test_a_quota_counts_the_growth_of_an_edit():
    local = LocalEngine()
    assert local("set", "k", bytes(2 << 20)) == OK
    local.set_quota(1 << 20)
    assert local("setbit k 7 1") == b":0\r\n"
    assert local("append", "k", bytes(100_000)).startswith(b"-OOM")


def test_an_entry_and_a_request_edit_no_more_strings_than_a_node_can_copy():
    local, keys = LocalEngine(memory_bytes=16 << 20), [b"k%d" % number for number in range(12)]
    for key in keys:
        assert local("set", key, bytes(1 << 20)) == OK
    assert b"memory" in local.multi(*(["setbit", key, 1, 1] for key in keys))
    before = local.entries
    requests = [local.submit([[b"setbit", key, b"1", b"1"]]) for key in keys]
    local.run()
    assert {request.reply for request in requests} == {b":0\r\n"}
    assert local.entries - before == 6
