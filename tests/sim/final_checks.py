"""Checks that run after the faults have stopped: convergence, node states and client results."""

from typing import TYPE_CHECKING, Any

from fastkv.chaos.checks.linearizability import Verdict, check
from fastkv.raft import LEADER
from tests.reference.state_machine import State
from tests.sim.clients import StaleRead, locate
from tests.sim.connection import Connection
from tests.sim.events import MS
from tests.sim.oracle import Violation

if TYPE_CHECKING:
    from tests.sim.process import Process
    from tests.sim.world import World


def members(world: World) -> list[Process]:
    """Return the processes of all members that are running."""
    machines = [world.machines[member.node_id] for member in world.oracle.membership.members]
    return [machine.process for machine in machines if machine.process is not None]


def converged(world: World) -> bool:
    """Return whether there is one leader and every member has applied its whole log."""
    rafts = [process.raft for process in members(world)]
    leaders = [raft for raft in rafts if raft.role == LEADER]
    return (
        len(rafts) == len(world.oracle.membership.members)
        and len(leaders) == 1
        and all(raft.applied_index == leaders[0].log.last_index for raft in rafts)
    )


def replayed(world: World) -> State:
    """Apply the log to the reference model and return the state."""
    model = State()
    for _, entry in world.oracle.applied:
        model.apply_one(entry.kind, bytes(entry.body))
    return model


def check_states(world: World, model: State) -> None:
    """Check that every node's state equals the reference model's."""
    wanted = model.stored_records()
    for process in members(world):
        state = process.state
        with state.scanner.open_view() as view:
            found = list(view.items())
        if found != wanted or state.revision != model.revision or state.key_count != len(wanted):
            raise Violation(f"{process.node_id} has another state than the log makes: {found}, not {wanted}")
        if state.table.keys_by_db != model.key_counts():
            raise Violation(f"{process.node_id} counts {state.table.keys_by_db} keys, not {model.key_counts()}")


def check_sentinels(world: World) -> None:
    """Check that the members of each site come to name the same one of them as the master."""
    for site in world.oracle.membership.sites:
        _check_sentinels_in(world, site)


def _check_sentinels_in(world: World, site: str) -> None:
    for _ in range(50):
        named: list[Any] = []
        own = [process for process in members(world) if process.machine.site == site]
        for process in own:
            Connection(process, named.append).send(["SENTINEL GET-MASTER-ADDR-BY-NAME fastkv"])
        world.events.run(world.events.now + 100 * MS)
        world.settle()
        if any(named == [each.machine.address.split(":")] * len(own) for each in own):
            return
    raise Violation(f"the sentinels name the masters {named}")


def check_stale_reads(world: World) -> None:
    """Check that each stale read matches the state at the applied index that it reported, and its age."""
    reads = sorted(world.seen.stale, key=lambda read: read.applied_index)
    model, applied = State(), 0
    for read in reads:
        while applied < read.applied_index:
            entry = world.oracle.applied[applied][1]
            model.apply_one(entry.kind, bytes(entry.body))
            applied += 1
        db, key = locate(read.key)
        record = model.databases[db].get(key)
        wanted = (None, 0) if record is None else (record.value.decode(), record.mod_revision)
        if (read.value, read.revision) != wanted:
            raise Violation(f"{read} is of another state than it says: that one has {wanted}")
        if record is not None:
            _check_age(world, read)


def _check_age(world: World, read: StaleRead) -> None:
    """Check that a stale read is at least as old as each newer revision of its key that a client had seen."""
    current_us = read.called - (read.age_ms + 1) * 1000 / world.plan.clock_rates[0]
    for operation in world.seen.history:
        is_newer = operation.key == read.key and operation.revision > read.revision
        if is_newer and operation.returned < current_us and (operation.f == "get" or operation.outcome is True):
            raise Violation(f"{read} understates its age: it misses {operation}")


def check_history(world: World) -> None:
    """Check that the clients' history is linearizable."""
    result = check(world.history)
    if result.verdict is Verdict.LINEARIZABLE:
        return
    if result.key is None:
        raise Violation(f"revisions contradict each other: {result.contradiction}")
    raise Violation(f"the history of {result.key} is not linearizable ({result.verdict.value})", key=result.key)
