"""A pipeline takes one or two commits, and its commands still appear to execute one at a time."""

import itertools
import random

import pytest

from tests.seeds import seeds

SCRIPT = "EVAL redis.call('incr','n')return(redis.call('publish','c',ARGV[1])) 0 {n}"
pytestmark = pytest.mark.usefixtures("frozen_clock")     # the time takes entries of its own

UNITS = {
    "transactions": ["MULTI", "HSET h f {n}", "LPUSH l {n}", "EXEC"],
    "messages": ["HSET h f {n}", "PUBLISH c {n}"],
    "results": ["MULTI", "SETEX r 100 {n}", "PUBLISH c {n}", "EXEC"],
    "streams": ["XADD s {n} f v", "XREADGROUP GROUP g me STREAMS s >", "XACK s g {n}"],
    "databases": ["SELECT 1", "INCR n", "SELECT 0", "GET n", "PING"],
    "pops": ["LPUSH q {n} {n}", "BRPOP q 0", "RPOP q", "ZADD z 1 {n}", "BZPOPMIN z 0"],
    "scripts": ["SET k {n}", "PUBLISH c before{n}", SCRIPT],
}
UNITS["everything"] = [command for unit in UNITS.values() for command in unit]
UNUSUAL = [
    ["MULTI", "INCR n", "DISCARD"], ["MULTI", "INCR n", "NONSENSE", "EXEC"], ["MULTI", "EXEC"], ["EXEC"],
    ["MULTI", "INCR n", "SELECT 1", "INCR n", "EXEC", "GET n", "SELECT 0"], ["MULTI", "MULTI", "GET n", "EXEC"],
    ["MULTI", "PUBLISH c first{n}", SCRIPT, "EXEC"], ["MULTI", "PUBLISH c {n}", "EXEC"], ["SELECT 99"], ["INCR h"],
    ["WATCH n", "INCR n", "MULTI", "INCR n", "EXEC"], ["MULTI", "BLPOP none 0", "INCR l", "EXEC"], ["DBSIZE"],
]  # fmt: skip


def execute(served, parts):
    """Send each list of commands as a pipeline. Return the replies, the messages, and the number of log entries."""
    subscriber, client = served.reset().connect("SUBSCRIBE c"), served.connect("XGROUP CREATE s g 0 MKSTREAM")
    before = served.machine.applied_index
    replies = [reply for part in parts for reply in client.replies(*part)]
    entries = served.machine.applied_index - before
    client("PUBLISH c end")
    return replies, list(iter(lambda: subscriber.answer()[2], b"end")), entries


@pytest.mark.parametrize(("name", "keeps_pops"), [*((name, True) for name in UNITS), ("pops", False)])
def test_a_pipeline_takes_at_most_two_commits(served, share, name, keeps_pops):
    commands = [command.format(n=number) for number in range(1, 21) for command in UNITS[name]]
    *together, entries = execute(share(server={"redis_pop_recovery": keeps_pops}), [commands])
    *singly, _ = execute(served, [[command] for command in commands])
    assert together == singly
    assert entries == (2 if SCRIPT in UNITS[name] else 1)


@pytest.mark.parametrize("seed", seeds(20, quick=4))
def test_the_fast_path_equals_the_session(served, seed, monkeypatch):
    rng = random.Random(seed)
    units = rng.choices([*UNITS.values(), *UNUSUAL], k=60)
    commands = [command.format(n=number) for number, unit in enumerate(units, 1) for command in unit]
    cuts = [0, *sorted(rng.sample(range(1, len(commands)), 8)), len(commands)]
    parts = [commands[start:stop] for start, stop in itertools.pairwise(cuts)]
    *fast, fast_entries = execute(served, parts)
    monkeypatch.setattr(served.server.clients, "is_redirecting", True)     # only the cluster port redirects
    *slow, slow_entries = execute(served, parts)
    assert repr(fast) == repr(slow)
    assert fast_entries < slow_entries


@pytest.mark.parametrize("poll", ["RPOP q", "XACK s g 1", "EVAL return(redis.call('zpopmin','z')) 0", "SET s v NX"])
def test_a_poll_needs_no_entry(served, poll):
    replies, _, entries = execute(served, [[poll], [poll] * 3])
    assert (any(replies), entries) == (False, 0)


def test_nothing_overtakes_a_command_that_has_to_wait(served):
    worker, other, subscriber = [served.connect() for _ in range(3)]
    subscriber.replies("SUBSCRIBE c")
    worker.send("SET k first", "BLPOP q 0", "SET k second", "PUBLISH c late", "BLPOP q 0", "SELECT 1", "GET k")
    other.until_blocked(1)
    assert other.replies("GET k", "PUBLISH c early", "RPUSH q a") == [b"first", 1, 1]
    assert worker.answers(4) == [b"OK", [b"q", b"a"], b"OK", 1]
    assert other.replies("GET k", "RPUSH q b") == [b"second", 1]
    assert worker.answers(3) == [[b"q", b"b"], b"OK", None]
    assert [each[2] for each in subscriber.answers(2)] == [b"early", b"late"]


@pytest.mark.parametrize("keeps_pops", [False, True])
def test_the_pops_of_a_client_that_has_gone_are_returned_and_its_message_is_sent(serve, keeps_pops):
    served = serve(server={"redis_pop_recovery": keeps_pops})
    worker, other = served.connect(), served.connect()
    worker.replies("RPUSH q a b c")
    other.replies("HELLO 3", "SUBSCRIBE c")
    with served.stalled():
        served.submit(worker, "BLPOP q 0", "BLPOP q 0", "MULTI", "INCR n", "PUBLISH c done", "EXEC")
        served.node.call(served.session(worker).connection.abort)
    assert other.answer()[2] == b"done"
    served.node.until(lambda: served.node.runtime.node.pop_recovery.returned_count == 2)
    assert other.replies("LRANGE q 0 -1") == [[b"a", b"b", b"c"]]
