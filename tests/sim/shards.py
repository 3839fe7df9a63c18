"""A shard that splits, under the usual faults on each cluster. Its operator is careless: it releases the slots to a
lagging standby, restores two standbys, and cancels at any moment.

Besides each cluster's `Oracle` and the checks of `shard_clients`:

* No slot has two owners in committed states.
* A standby has its source's state hash at each position.
* In the end, each slot has an owner, and no key of another shard or orphaned page remains.
"""

import gc
from contextlib import ExitStack
from dataclasses import replace
from itertools import batched, combinations

from fastkv._core.codes import PRIVATE_DB
from fastkv._core.internal_key import split_key
from fastkv._core.state.shards.shard_state import POSITION_KEY, RECORD_KEY, ShardState
from fastkv.model.shard_map import ALL_SLOTS, Shard, ShardRecord, missing_slots, slot_of
from fastkv.raft import Membership
from tests.sim.events import MS
from tests.sim.final_checks import converged, members
from tests.sim.loop import deterministic
from tests.sim.memory_log import MemoryLogStore
from tests.sim.memory_store import StoredState
from tests.sim.oracle import Violation
from tests.sim.plan import NO_FEATURES, Feature, draw
from tests.sim.shard_clients import KEYS, NOT_DONE, UNKNOWN, Clients
from tests.sim.world import World

STEP_US = 20 * MS


def split_in(stored):
    state = ShardState()
    state.load([each for each in stored.sessions.items() if each[0] in (RECORD_KEY, POSITION_KEY)])
    return state.slots and not state.position and state.slots.record.split


class Deployment:
    """One seed. `standby_ahead_ms` is the error of the standbys' wall clocks, and `settings` override the plan.

    `faults` is a flag, or the kinds of faults with their weights.
    """

    def __init__(self, seed, *, faults=True, cancels=0.4, rivals=0.3, standby_ahead_ms=0, **settings):
        plan = draw(seed, Feature.LONG_REQUESTS if seed % 3 == 2 else NO_FEATURES)
        self.plan = replace(
            plan, applications=1, snapshot_chunk_bytes=20_000, fault_us=tuple(2 * each for each in plan.fault_us),
            faults=tuple(each for each in plan.faults if each[0] != "wrong wall clock"),
        ).sized_for_keys()  # fmt: skip
        # Without recovery, a repeated job proves a repeated write. tests/shards/load.py splits with recovery.
        self.plan = replace(self.plan, recovers_pops=False, **settings)
        if isinstance(faults, tuple):
            self.plan = replace(self.plan, faults=faults)
        self.seed, self._has_faults, self._cancels, self._rivals = seed, faults, cancels, rivals
        self._standby_ahead_ms = standby_ahead_ms
        self.worlds, self.running, self.outcomes, self._cleanups = {}, [], [], ExitStack()
        self._slots, self._source_of = {}, {}
        """The newest record that each cluster has applied, and each standby's source."""

    def run(self, attempts=2):
        with deterministic(self.seed), self._cleanups:
            gc.disable()
            self._cleanups.callback(gc.enable)
            try:
                self._run(attempts)
            except (AssertionError, ValueError) as error:
                raise Violation(f"seed {self.seed} at {self.events.now} us: {error}") from error
        return self

    def _run(self, attempts):
        first = self._add_world()
        self.events = first.events
        self.clients = Clients(lambda: self.running, self.events, self.plan)
        self._start(first)
        self.clients.step()
        record = ShardRecord("deployment", first.name, Shard(first.name, ALL_SLOTS, 1)).to_json()
        self._until(lambda: first in self._slots or self._ask(first, "init", record=record, if_version=0), "init")
        for _ in range(attempts):
            self._split(self.events.rng.choice(self.running))
        self._heal()
        self._check_end()

    def _add_world(self):
        world = World(self.seed * 100 + len(self.worlds), plan=self.plan, neighbours=self.worlds)
        self._cleanups.enter_context(world.cleanups)
        on_apply = world.oracle.on_apply
        world.oracle.on_apply = lambda node, *entries: (on_apply(node, *entries), self._check_applied(world, node))
        return world

    def _start(self, world):
        self.running.append(world)
        for machine in world.machines.values():
            machine.start()
        world.faults.stopped = not self._has_faults
        if self._has_faults:
            world.faults.start()
            world.operator.start()

    def _heal(self):
        self._has_faults = False
        for world in self.running:
            if not world.faults.stopped:
                world.faults.stop()
                world.operator.settle()

    def _until(self, step, what):
        """Repeat a step until it returns something. If faults prevent that for long, end them."""
        for number in range(1500):
            if result := step():
                return result
            if number == 500:
                self._heal()
            self.events.run(self.events.now + STEP_US)
        raise Violation(f"no progress without faults: waiting for {what}")

    def _ask(self, world, action, **fields):
        process = self.events.rng.choice(world.endpoints).process
        if process is not None:
            process.admin({"do": "shard", "action": action, **fields}, lambda *response: None)

    # -- the operator --------------------------------------------------------------------------------------------------

    def _split(self, source):
        events = self.events
        self._until(lambda: self._slots[source].record.split or self._ask(source, "begin"), "the beginning")
        begun, before = self._slots[source].record.split, self._slots[source].record.own.slots
        standbys = [self._restore(source, begun) for _ in range(1 + events.chance(self._rivals))]
        release_at = events.now + events.between(0, 800 * MS)
        # Snapshots may have replaced the entries that a standby needs, so each attempt has a limit.
        cancel_at = release_at + (events.between(-50, 150) if events.chance(self._cancels) else 4000) * MS
        was_released = False

        def step():
            nonlocal was_released
            record = self._slots[source].record
            was_released |= record.released != 0
            if record.split is None or record.split.index != begun.index:
                return True
            if events.now >= cancel_at:
                self._ask(events.rng.choice([source, *standbys]), "cancel")
            elif events.now >= release_at:
                self._ask(source, "release", standby=[events.rng.choice(standbys).name])
            return False

        self._until(step, "the end of the split")
        events.run(events.now + 400 * MS)       # for requests and responses that are late
        is_done = self._slots[source].record.own.slots != before
        self.outcomes.append("done" if is_done else "taken back" if was_released else "cancelled")
        for standby in [each for each in standbys if not self._owned(each)]:
            self._shut_down(standby)

    def _restore(self, source, begun):
        def find_backup():
            if self._slots[source].record.split != begun:       # a late request has cancelled it
                return source.endpoints[0].stored
            return next((each.stored for each in source.endpoints if split_in(each.stored) == begun), None)

        backup, world = self._until(find_backup, "a checkpoint"), self._add_world()
        index, previous = backup.meta.applied_index, Membership.decode(backup.meta.membership)
        membership = replace(world.initial_members, version=previous.version, limits=previous.limits)
        world.oracle.applied, world.wall_step_ms = source.oracle.applied[:index], self._standby_ahead_ms
        for machine in world.machines.values():
            records = backup.sessions | {POSITION_KEY: index.to_bytes(8, "little")}
            meta = replace(backup.meta, membership=membership.encode())
            machine.stored = StoredState(dict(backup.records), meta, records)
            MemoryLogStore(machine.disk, keep_above=index, restart_at=(index, meta.applied_term))
        self._source_of[world] = source
        self._start(world)
        return world

    def _shut_down(self, world):
        self.running.remove(world)
        world.faults.stopped = True
        world.operator.settle()
        world.start_machine = lambda machine: None
        for machine in world.machines.values():
            if machine.process is not None:
                machine.crash()

    # -- checks --------------------------------------------------------------------------------------------------------

    def _owned(self, world):
        slots = self._slots.get(world)
        return 0 if slots is None or slots.is_standby else slots.record.own.slots

    def _check_applied(self, world, node):
        table = world.machines[node].process.state.table
        if table.slots is not None and (world not in self._slots or table.slots.version > self._slots[world].version):
            self._slots[world] = table.slots
            for one, other in combinations(self._slots, 2):
                if self._owned(one) & self._owned(other):
                    raise Violation(f"two owners: {one.name} and {other.name} have the same slots")
        self._check_replay(world, table)

    def _check_replay(self, world, table):
        position = table.shard.position
        if position and self._source_of[world].oracle.states.get(position, table.state_hash) != table.state_hash:
            raise Violation(f"diverged standby: {world.name} differs from its source at entry {position}")

    def _is_settled(self, world):
        leader = world.leader()
        is_swept = leader and not self._slots[world].record.sweeping and not leader.process.state.table.has_garbage
        return is_swept and world.operator.healthy and converged(world)

    def _check_end(self):
        clients = self.clients
        clients.stopped = True
        self.events.run(self.events.now + 1000 * MS)
        self._until(lambda: all(map(self._is_settled, self.running)), "the sweeps")
        if missing_slots(self._slots[world].record.own for world in self.running):
            raise Violation("some slots have no owner")
        self.events.run(self.events.now + 1500 * MS)       # for streams that resume after the last fault
        clients.check_unseen()
        clients.subscriber.check_end()
        clients.cache.check_end(lambda key: self._read("GET", key))
        for key, counter in clients.counters.items():
            counter.begin(key, 0)(self._read("GET", key))
        for number in range(KEYS):
            clients.receive(self._read("LRANGE", f"queue:{number}", "0 -1"))
            fields = self._read("HGETALL", f"marks:{number}")
            clients.check_marks(f"marks:{number}", dict(batched(fields, 2, strict=True)))
            self._read("DEL", f"marks:{number}")
            self._read("DEL", f"hash:{number}")
            self._read("DEL", f"queue:{number}")
        if len(lost := clients.pushed - clients.popped) > clients.open_pops:
            raise Violation(f"lost write: {len(lost)} jobs are missing after {clients.open_pops} unanswered pops")
        self._until(lambda: all(map(self._is_settled, self.running)), "garbage collection")
        for process in [process for world in self.running for process in members(world)]:
            with process.state.scanner.open_view() as view:
                for db, key in [split_key(key) for key, _ in view.items()]:
                    if key.startswith((b"p", b"g")) if db == PRIVATE_DB else not process.state.table.slots.serves(key):
                        raise Violation(f"left over: {process.world.name} still has {key} in database {db}")

    def _read(self, name, key, arguments=""):
        (world,) = [each for each in self.running if self._slots[each].record.own.owns(slot_of(key.encode()))]
        replies = []

        def step():
            if not (found := [each for each in replies if each not in (NOT_DONE, UNKNOWN)]) and world.leader():
                self.clients.send_pipeline(world.leader().process, [(f"{name} {key} {arguments}", replies.append)])
            return found

        return self._until(step, f"{name} {key}")[0]
