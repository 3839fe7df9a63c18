"""Redis commands on a simulated cluster whose followers stall, or whose leader changes. All times are virtual."""

import hashlib

import pytest

from fastkv._core.codes import Status
from tests.marks import expect_mark
from tests.sim.lab import ORDERLY, Lab
from tests.sim.machine import Machine
from tests.sim.redis_clients import RedisClient, RedisRequest

PATIENCE = 2
"""A request then waits 4 election timeouts for a leader, and 8 in all."""


def submit(lab: Lab, machine: Machine, command: str) -> RedisRequest:
    client = RedisClient(0, lab)
    client.stopped = True
    assert machine.process is not None
    client.send(machine.process, [command.encode().split()])
    lab.wait(lambda: bool(client.requests), "the node to receive the command")
    return client.requests[0]


def stall_followers(elections: float) -> tuple[Lab, Machine]:
    """Return a cluster and its leader, which has an entry that it cannot commit for this long."""
    lab = Lab(1, max_disk_lag_ticks=10_000, patience=PATIENCE, clock_rates=(1.0, 1.0), **ORDERLY)
    leader = lab.ready()
    lab.pass_time(2)
    for follower in lab.others(leader):
        follower.stall_until = lab.events.now + round(elections * lab.plan.election_us)
    submit(lab, leader, "INCR first")
    lab.pass_time(0.2)
    return lab, leader


def test_a_short_stall_only_delays_commands() -> None:
    lab, leader = stall_followers(3.2)
    requests = [submit(lab, machine, "INCR n") for machine in lab.all]
    lab.pass_time(2.5)
    assert [request.status for request in requests] == [None] * 3
    lab.wait(lambda: all(request.status is not None for request in requests), "the replies")
    assert sorted(request.payload for request in requests) == [b":1\r\n", b":2\r\n", b":3\r\n"]
    assert leader.leads


@expect_mark("held writes released into a stalled log")
def test_a_stall_of_the_followers_only_delays_held_writes() -> None:
    lab, leader = stall_followers(7.5)
    lab.pass_time(1.5)      # until then, commands hold no write back
    puts = []
    for _ in range(2):      # the second command arrives just before the first is refused
        submit(lab, leader, "INCR n")
        puts += [lab.put(machine) for machine in lab.all]
        lab.pass_time(3.9)
    lab.wait(lambda: all(put.status is not None for put in puts), "the results")
    assert [put.status for put in puts] == [Status.OK] * 6


def test_a_long_stall_refuses_commands_before_their_outcome_is_unknown() -> None:
    lab, _ = stall_followers(13)
    lab.pass_time(2)        # until then, commands follow the entry into the log
    requests = [submit(lab, machine, "INCR n") for machine in lab.all]
    lab.wait(lambda: all(request.status is not None for request in requests), "the replies")
    assert [request.status for request in requests] == [Status.OVERLOADED] * 3


def test_a_blocked_command_survives_a_long_pause_of_its_node() -> None:
    lab = Lab(1, patience=0.25, **ORDERLY)      # it waits less for a leader than an election takes
    leader = lab.ready()
    lab.pass_time(2)
    follower = lab.others(leader)[0]
    assert follower.process is not None
    blocked = submit(lab, follower, "BLPOP jobs 0")
    lab.pass_time(0.5)
    follower.process.pause()
    lab.pass_time(25)
    follower.process.resume()
    lab.pass_time(3)
    submit(lab, leader, "RPUSH jobs first")
    lab.wait(lambda: blocked.status is not None, "the element")
    assert blocked.payload.endswith(b"first\r\n")


@pytest.mark.parametrize("seed", [1, 2])
def test_time_increases_across_leaders(seed: int) -> None:
    lab, times = Lab(seed, **ORDERLY), []
    for _ in range(3):
        leader = lab.ready()
        lab.pass_time(2)
        requests = [submit(lab, machine, "EVAL return(redis.call('time')) 0") for machine in lab.all]
        lab.wait(lambda sent=requests: all(request.status is not None for request in sent), "the replies")
        times += sorted(tuple(map(int, request.payload.split()[2::2])) for request in requests)
        lab.crash(leader)
        lab.one_leader()
        lab.start(leader)
    assert times == sorted(set(times))
    assert any(microseconds % 1000 for _, microseconds in times)


def test_a_follower_sends_a_script_that_was_loaded_after_noscript():
    lab = Lab(1, **ORDERLY)
    follower = lab.others(lab.ready())[0]
    lab.pass_time(2)
    for number in range(5):
        source = b"return %d" % number
        for expected in (b"-NOSCRIPT", b":%d" % number):
            request = submit(lab, follower, f"EVALSHA {hashlib.sha1(source).hexdigest()} 0")
            lab.wait(lambda request=request: request.status is not None, "the reply")
            assert request.payload.startswith(expected)
            follower.process.node.commands.engine.scripts.add(source)
