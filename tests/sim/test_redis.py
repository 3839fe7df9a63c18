"""Simulator runs with Redis clients. `redis_checks` has the invariants that hold under all faults."""

import itertools
from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from fastkv._core.codes import Kind, Status
from fastkv._core.redis.encoding.requests import Unexecuted
from tests.marks import expect_mark
from tests.reference.effects import EXPIRE, PRIVATE, decode_effects
from tests.seeds import seeds
from tests.sim.bugs import BUGS
from tests.sim.events import MS
from tests.sim.final_checks import converged
from tests.sim.lab import ORDERLY, Lab
from tests.sim.machine import Machine
from tests.sim.plan import LONG_PARTITIONS, Feature, draw
from tests.sim.redis_clients import RedisClient, RedisRequest
from tests.sim.world import World

NO_LIMITS = {"max_uncommitted_bytes": 1 << 20, "waiting_limit_bytes": 1 << 20, "snapshot_log_bytes": 1 << 30}
PROMPT = {"max_append_bytes": 8000, "max_append_entries": 128, "max_inflight_bytes": 8000, "workers": 0, "watchers": 0}


def run(
    seed: int, features: Feature = Feature.QUEUES, *, operations: int = 1500, has_faults: bool = True, **overrides: Any
) -> World:
    world = World(seed, nodes=3 + seed % 2 * 2, plan=replace(draw(seed, features), **overrides))
    world.run(operations=operations, faults=has_faults)
    return world


def requests_of(world: World) -> list[RedisRequest]:
    return [request for client in world.redis_clients for request in client.requests]


def errors_of(world: World) -> list[RedisRequest]:
    return [
        request
        for request in requests_of(world)
        if request.status not in (None, Status.OK, Status.PRECONDITION_FAILED, Unexecuted.CANCELLED)
    ]


@pytest.mark.long
def test_many_seeds_reach_every_outcome() -> None:
    worlds = [run(number) for number in range(100, 115)]
    statuses = Counter(request.status for world in worlds for request in requests_of(world))
    assert {None, Status.OK, Unexecuted.CANCELLED, Status.NO_LEADER, Status.OUTCOME_UNKNOWN} <= set(statuses)
    entries = [entry for world in worlds for _, entry in world.oracle.applied if entry.kind == Kind.ENTRY_EFFECTS]
    effects = [effect for entry in entries for effect in decode_effects(bytes(entry.body)).effects]
    assert any(effect.key.startswith(PRIVATE + b"p") for effect in effects), "no list had pages"
    assert any(effect.key.startswith(PRIVATE + b"g") for effect in effects), "no garbage was collected"
    assert any(effect.kind == EXPIRE for effect in effects), "no command found an expired key"


@pytest.mark.long
def test_pop_recovery_repeats_elements_after_long_partitions() -> None:
    kept = [run(number, Feature.POP_RECOVERY, operations=800, **LONG_PARTITIONS).kept_pops for number in range(8)]
    assert any(each.repeated for each in kept if each)
    kept += [run(number, Feature.POP_RECOVERY, operations=600).kept_pops for number in range(8)]    # more crashes
    assert {None, Status.OUTCOME_UNKNOWN} <= {pop.request.status for each in kept if each for pop in each.pops}


@pytest.mark.parametrize("number", seeds(8, quick=1))
@pytest.mark.integration
def test_a_change_of_leader_causes_no_error_on_surviving_nodes(number: int) -> None:
    world = run(
        number, faults=(("crash leader", 1),), fault_us=(300 * MS, 600 * MS), changes=(("transfer", 1),),
        change_us=(100 * MS, 400 * MS), patience=8, clients=3, operations=1000, redis_clients=8, **NO_LIMITS, **PROMPT,
    )  # fmt: skip
    assert len(world.oracle.leaders) > 2
    assert errors_of(world) == []


@pytest.mark.parametrize("number", seeds(4, quick=1))
def test_neither_native_writes_nor_redis_commands_starve(number: int) -> None:
    """The ticks are long, so that a request which has to wait for one is noticed. All times are virtual."""
    world = run(
        number, has_faults=False, tick_us=2000 * MS, iteration_us=500, wire_us=400, fsync_us=1000, think_us=MS,
        clients=20, redis_clients=4, operations=1500, command_slice_bytes=4 << 20, blocking_share=0,
        defers_followers=False, detours=0, **NO_LIMITS, **PROMPT,
    )  # fmt: skip
    began = min(request.called for request in requests_of(world))
    writes = [request for request in requests_of(world) if not request.may_block and not request.is_read]
    for request in world.redis_clients[0].requests[-2:]:    # `empty_lists`, which reads whole lists from disk
        writes.remove(request)
    assert errors_of(world) == []
    assert len(writes) > 20
    assert max(request.returned - request.called for request in writes) < 500 * MS
    assert max(op.returned - op.called for op in world.history if op.called >= began and op.f == "put") < 500 * MS


@pytest.mark.parametrize("is_local", [False, True])
def test_a_blocking_command_with_an_unknown_outcome_takes_no_later_element(is_local: bool) -> None:
    lab = Lab(1, max_disk_lag_ticks=10_000, **ORDERLY)
    leader = lab.ready()
    lab.pass_time(2)
    process = (leader if is_local else lab.others(leader)[0]).process
    assert process is not None
    client = RedisClient(0, lab)
    client.stopped = True

    def execute(command: str) -> RedisRequest:
        count = len(client.requests)
        client.send(process, [command.encode().split()])
        lab.wait(lambda: len(client.requests) > count and client.requests[-1].status is not None, command)
        return client.requests[-1]

    for machine in lab.all:
        machine.stall_until = lab.events.now + 7 * lab.plan.election_us
    lab.put(leader)     # the outcome of the next command waits for this entry
    lab.pass_time(0.2)
    assert execute("BLPOP jobs 0").status == Status.OUTCOME_UNKNOWN
    lab.wait(lambda: converged(lab), "the disks")
    assert execute("RPUSH jobs first").payload == b":1\r\n"
    assert execute("LPOP jobs").payload == b"$5\r\nfirst\r\n"


def read_after_losing_entries() -> int:
    """Let a leader lose eight increments that it had in flight, and lead again. Return the counter that it then reads.

    The leader in between adds 100, and the increments are sent to it again.
    """
    lab = Lab(1, **ORDERLY)
    leader = lab.ready()
    lab.pass_time(2)

    def send(machine: Machine, *commands: str) -> list[RedisRequest]:
        client = RedisClient(next(numbers), lab)
        client.stopped = True
        client.send(machine.process, [command.encode().split() for command in commands])
        return client.requests

    numbers, log = itertools.count(), leader.process.raft.log
    lab.cut(leader)
    for _ in range(8):
        send(leader, "INCR n")
        lab.wait(lambda before=log.last_index: log.last_index > before, "an entry", step_us=100)
    lost_index, successor = log.last_index, lab.one_leader()
    send(successor, "INCRBY n 100")
    lab.join(leader)
    lab.pass_time(3)
    successor.process.node.admin({"do": "transfer", "to": leader.node_id}, lambda *reply: None)
    lab.wait(lambda: leader.leads and converged(lab), "the transfer")
    assert log.last_index < lost_index, "the lost entries must still look as if they were in flight"
    requests = send(leader, "INCR other", "GET n")
    lab.wait(lambda: bool(requests) and requests[-1].status is not None, "the reply")
    return int(requests[-1].payload.split()[1])


@expect_mark("conflicting entries truncated")
def test_a_leader_forgets_what_it_had_in_flight_in_an_earlier_term() -> None:
    assert read_after_losing_entries() == 108


@pytest.mark.interpreted
def test_a_leader_that_keeps_its_overlay_is_caught() -> None:
    with BUGS["redis-old-overlay"].switch(), pytest.raises(AssertionError, match="cannot follow entry"):
        read_after_losing_entries()
