"""Two sites in the simulator. A switch needs only a plan, because every check of a `World` still applies.

A promotion loses writes on purpose, so a `Disaster` keeps one history for each timeline, and checks besides that:

* a new timeline starts from a prefix of the old log, which is at least as long as those of a majority of its site;
* each response agrees with the history of the latest timeline that its node knew of;
* no revision and no lease ID is used twice, and no watch continues from one timeline into another;
* a node that must be emptied offers each key for saving that the last history lacks.

In a `Contest`, sites are promoted without knowing of each other. The last one must win, unless a conflict is reported.
"""

import copy
import random
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from operator import attrgetter
from types import SimpleNamespace
from typing import Any

from fastkv._core.codes import Consistency, Kind, LeaseOp, Opcode, Status
from fastkv.model.raft_log_types import Segment
from fastkv.model.sites import Promotion, timeline_of
from fastkv.raft import LEADER, ChangeRefused, Membership, Raft, RaftLog
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.client import encode_get
from tests.reference.state_machine import State
from tests.sim.clients import Deliver
from tests.sim.events import MS
from tests.sim.final_checks import check_states
from tests.sim.machine import Machine
from tests.sim.oracle import Oracle, Violation
from tests.sim.plan import NO_FEATURES, Feature, Plan, draw
from tests.sim.replay_checks import check_replay, check_watcher
from tests.sim.watchers import Watcher
from tests.sim.workers import COUNTER, KEYS, Request, Worker
from tests.sim.world import World

NODES = 6


def with_sites(seed: int, features: Feature | None = None) -> Plan:
    """Return a seed's plan with two sites, up to half an election timeout apart, and an operator who switches them."""
    plan = draw(seed, features)
    delay_us = random.Random(f"sites {seed}").choice([0, plan.election_us // 10, plan.election_us // 2])
    return replace(
        plan, sites=("a", "b"), site_delay_us=delay_us, changes=(*plan.changes, ("switch site", 30)),
        fault_us=(plan.fault_us[0], 3 * plan.fault_us[1]), patience=3, think_us=4 * plan.think_us,
    )  # fmt: skip


class Timelines:
    """An oracle for each timeline. A node is checked against that of its log. Other attributes are the latest's."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.oracles = {0: world.oracle}

    def __getattr__(self, name: str) -> Any:
        return getattr(self.oracles[max(self.oracles)], name)

    def _of_node(self, node: str) -> Oracle | None:
        """Return None for a superseded node: its state must not be served, and may have uncommitted entries."""
        process = self._world.machines[node].process
        raft, timeline = process.raft, timeline_of(process.flushed_term)
        if not raft.is_superseded or raft.verified_index:
            return self.oracles[timeline_of(raft.term)]
        is_news = timeline == timeline_of(raft.log.last_term) and not raft.has_diverged    # it finishes its iteration
        return self.oracles[timeline] if is_news else None

    def on_leader(self, node: str, term: int, log: RaftLog) -> bool:
        if timeline_of(term) not in self.oracles:
            self._begin_timeline(self._world.machines[node].process.raft)
        return self.oracles[timeline_of(term)].on_leader(node, term, log)

    def on_commit(self, index: int, term: int) -> None:
        self.oracles[timeline_of(term)].on_commit(index, term)

    def on_apply(self, node: str, segment: Segment, first: int, last: int) -> None:
        if (oracle := self._of_node(node)) is not None:
            oracle.on_apply(node, segment, first, last)

    def check_state_hash(self, node: str, applied_index: int, state: int) -> None:
        if (oracle := self._of_node(node)) is not None:
            oracle.check_state_hash(node, applied_index, state)

    def _begin_timeline(self, raft: Raft) -> None:
        last_index = raft.log.last_index - 1
        last_term, applied = raft.log.term(last_index), raft.applied_index
        old = self.oracles[timeline_of(last_term)]
        self._check_most_advanced(raft, (last_term, last_index))
        shared = min(last_index, len(old.applied))
        while applied < shared and raft.log.term(applied + 1) == old.applied[applied][0]:
            applied += 1
        was_voter = timeline_of(last_term) or any("site_switch" in line for line in self._world.journal)
        if applied < shared and not was_voter:      # a former voter may have entries that were never committed
            raise Violation(f"prefix: {raft.node_id} is promoted with another entry {applied + 1} than the old log's")
        new = self.oracles[timeline_of(raft.term)] = copy.copy(old)
        new.applied, new.applied_at, new.states = old.applied[:applied], old.applied_at[:applied], {}
        _add_own_entries(new, raft)
        new.committed, new._committed_in = raft.commit_index, {last_term: raft.commit_index}
        configurations = [entry.body for _, entry in new.applied if entry.kind == Kind.ENTRY_CONFIG]
        new.membership = Membership.decode(configurations[-1]) if configurations else self._world.initial_members

    def _check_most_advanced(self, raft: Raft, end: tuple[int, int]) -> None:
        logs = [self._world.machines[voter].disk.durable for voter in raft.membership.voters if voter != raft.node_id]
        if 2 * sum((log.last_term, log.last_index) > end for log in logs) > len(logs):
            raise Violation(f"most advanced log: {raft.node_id} is promoted, and most of its site have more")


def _add_own_entries(oracle: Oracle, raft: Raft) -> None:
    """End the history with the uncommitted entries that the node has applied since it diverged."""
    index, term, own = raft.applied_index, raft.log.term(raft.applied_index), []
    while index > len(oracle.applied) or (index and oracle.applied[index - 1][0] != term):
        entry, term_before = oracle._written[index, term]
        own.insert(0, (term, entry))
        index, term = index - 1, term_before
    if own:
        oracle.applied[index:], oracle.applied_at[index:] = own, [oracle._now()] * len(own)


class Endpoint:
    """A machine as the workers see it. It records the latest timeline that the node knew of at each response."""

    def __init__(self, machine: Machine, timelines: dict[tuple[str, int], int]) -> None:
        self.node_id, self._machine, self._timelines = machine.node_id, machine, timelines

    def submit(self, opcode: int, body: bytes, deliver: Deliver, db: int = 0) -> bool:
        def respond(*response: Any) -> None:
            process, term = self._machine.process, self._machine.term
            if process is not None and process.raft.is_superseded:
                term = process.flushed_term     # the response may have been queued before the news arrived
            self._timelines[self.node_id, self._machine.world.events.now] = timeline_of(term)
            deliver(*response)

        return self._machine.submit(opcode, body, respond, db)


class Disaster(World):
    """Twice, the active site is destroyed or only cut off, the other is promoted, and the first returns."""

    STRIKES = 2
    SETTLE_ELECTIONS = 600
    """An emptied site may fetch 200 KB through a window of 1,000 bytes, with a round trip of one election timeout."""

    def __init__(self, seed: int, **overrides: Any) -> None:
        plan = with_sites(seed, NO_FEATURES)
        changes = ("transfer", 3), ("clean stop", 3), ("switch site", seed % 3 * 2)
        plan = replace(plan, changes=changes, extended_keys=False, clients=0, workers=12, watchers=5, think_us=20 * MS)
        super().__init__(seed, nodes=NODES, plan=replace(plan, **overrides))
        self.oracle = Timelines(self)
        self.rejoined = 0
        self._rng = random.Random(f"disaster {seed}")
        self._survivor = "b"
        self._timelines: dict[tuple[str, int], int] = {}
        self._unsaved: set[tuple[bytes, int, bytes]] = set()
        """The keys, with their revisions and values, that nodes had when they were emptied, but did not offer."""

    def _run(self, operations: int, faults: bool) -> None:
        endpoints = [Endpoint(machine, self._timelines) for machine in self.endpoints]
        for machine in self.endpoints:
            machine.start()
        self.workers = [Worker(n, self.events, self.plan, endpoints) for n in range(self.plan.workers)]
        self.watchers = [Watcher(self, self.endpoints) for _ in range(self.plan.watchers)]
        for each in (*self.workers, *self.watchers, *((self.faults, self.operator) if faults else ())):
            each.start()
        self._operate()
        for _ in range(self.STRIKES):
            if self._wait_until_ready():
                self._strike()
        self.faults.stop()
        self.operator.settle()
        for worker in self.workers:
            worker.stopped = True
        self.settle()

    def _wait_until_ready(self) -> bool:
        return self._wait(200, self._is_ready)

    def _wait(self, timeouts: int, until: Callable[[], bool] = lambda: False) -> bool:
        """Run for this many election timeouts, or until a condition holds. Return whether it does."""
        for _ in range(timeouts):
            self.events.run(self.events.now + self.plan.election_us)
            if until():
                return True
        return False

    def _is_ready(self) -> bool:
        logs = [machine.disk.durable for machine in self.endpoints]
        return all(log.last_index > 30 and timeline_of(log.last_term) == max(self.oracle.oracles) for log in logs)

    def _strike(self) -> None:
        self._wait(self._rng.randint(1, 10))
        lost = [machine for machine in self.endpoints if machine.site == self.oracle.membership.active_site]
        self._survivor = next(site for site in self.plan.sites if site != lost[0].site)
        self.network.has_link_between_sites = False
        self._wait(self._rng.randint(0, 3))
        is_destroyed = self._rng.random() < 0.5
        self.note(f"site {lost[0].site} is {'destroyed' if is_destroyed else 'cut off'}")
        for machine in lost if is_destroyed else ():
            machine.retired = True
            if machine.process is not None:
                machine.crash()
        timelines = len(self.oracle.oracles)
        self._wait(100, lambda: len(self.oracle.oracles) > timelines)
        self._wait(self._rng.randint(0, 15))
        self.note(f"site {lost[0].site} returns")
        self.network.has_link_between_sites = True
        for machine in lost:
            machine.retired = False
            self.start_machine(machine)

    # -- the operator --------------------------------------------------------------------------------------------------

    def _operate(self) -> None:
        self.events.after(self._rng.randint(1, 3 * self.plan.election_us), self._operate)
        processes = [machine.process for machine in self.endpoints if machine.process is not None]
        for process in processes:
            process.later(0, self._probe, process)
            if self._rng.random() < 0.3:
                process.later(0, self._rejoin, process.machine)
        is_needed = not self.network.has_link_between_sites or any(each.raft.is_superseded for each in processes)
        survivors = [each for each in processes if each.machine.site == self._survivor]
        if is_needed and survivors:
            chosen = self._rng.choice(survivors)        # the election must find the most advanced log
            chosen.later(0, self._promote, chosen.machine)

    def _promote(self, machine: Machine) -> None:
        try:
            machine.process.node.sites.promote(machine.site)
        except ChangeRefused as refused:
            self.note_once(f"{machine.node_id} is not promoted: {refused}")
        else:
            self.note(f"{machine.node_id} campaigns for a new timeline")
            machine.process.node.ingress.request_wake()

    def _probe(self, process: Any) -> None:
        """Check that a node serves no stale read once it has stored a term whose timeline its log lacks."""
        held = process.machine.disk.durable

        def respond(status: int, *_: Any) -> None:
            if status in (Status.OK, Status.KEY_NOT_FOUND) and timeline_of(process.raft.log.last_term) < known:
                raise Violation(f"first contact: {process.node_id} knows of a promotion, and serves its old state")

        if (known := timeline_of(held.hard_state.term)) > timeline_of(held.last_term):
            process.ask(Opcode.GET, encode_get(COUNTER, Consistency.STALE_READ), respond)

    def _rejoin(self, machine: Machine) -> None:
        process = machine.process
        if (revision := process.node.sites.lost_after_revision) is None:
            return
        with process.state.scanner.open_view() as view:
            for key, record in view.items():
                if key in (COUNTER, *KEYS) and (changed := int.from_bytes(record[:8], "little")) <= revision:
                    self._unsaved.add((key, changed, record[32:]))
        self.events.after(0, self._empty, machine, process)

    def _empty(self, machine: Machine, process: Any) -> None:
        if machine.process is process:
            self.note(f"{machine.node_id} is emptied")
            self.rejoined += 1
            machine.crash()
            hard_state = machine.disk.durable.hard_state
            machine.empty()
            machine.disk.durable.hard_state = hard_state._replace(commit=0)
            machine.bootstrap = False
            self.start_machine(machine)

    # -- checks --------------------------------------------------------------------------------------------------------

    def _check(self) -> None:
        done = [request for worker in self.workers for request in worker.done]
        by_timeline: dict[int, list[Request]] = {timeline: [] for timeline in self.oracle.oracles}
        for request in done:
            by_timeline.setdefault(self._timelines[request.node, request.returned], []).append(request)
        if unknown := by_timeline.keys() - self.oracle.oracles.keys():
            raise Violation(f"first contact: {by_timeline[min(unknown)][0]} was served by a superseded node")
        models = {}
        for timeline, oracle in self.oracle.oracles.items():
            workers = [SimpleNamespace(done=by_timeline[timeline])]
            models[timeline] = check_replay(SimpleNamespace(oracle=oracle, workers=workers, watchers=[]))
        last = models[max(models)]
        check_states(self, last)
        _check_revisions(models)
        _check_lease_ids(done)
        self._check_watchers(models)
        kept = {(each.key, each.revision, each.record.value) for each in last.events if each.record is not None}
        if self._unsaved - kept:
            raise Violation(f"lost keys: {self._unsaved - kept} were neither saved nor kept")

    def _check_watchers(self, models: dict[int, State]) -> None:
        by_start = {model.timeline_revision: model for _, model in sorted(models.items(), reverse=True)}
        starts = sorted(by_start)
        for watcher in self.watchers:
            for span in watcher.spans:
                if (start := starts[bisect_right(starts, span.end) - 1]) > span.begin:
                    raise Violation(f"a watch continues across a promotion, from {span.begin} to {span.end}")
                own = SimpleNamespace(spans=[span], watch_filter=watcher.watch_filter, db=watcher.db)
                check_watcher(own, by_start[start])


class Contest(Disaster):
    """Two or three sites are cut off from each other, and promoted in any order. One may have wrong clocks."""

    STRIKES = 1

    def __init__(self, seed: int) -> None:
        faults = tuple(each for each in with_sites(seed, NO_FEATURES).faults if each[0] != "wrong wall clock")
        sites, changes = ("a", "b", "c")[: 2 + seed % 2], (("transfer", 3), ("clean stop", 3))
        super().__init__(seed, sites=sites, changes=changes, faults=faults, think_us=60 * MS)
        self._raised: set[str] = set()
        """The nodes whose promotions are timed."""
        self._may_rejoin = True
        self._survivor = ""

    def _wait_until_ready(self) -> bool:
        """Give a distant site a chance if its snapshots outlast both the log and the time between two faults."""
        if not super()._wait_until_ready():
            self.plan = replace(self.plan, snapshot_log_bytes=1 << 30)     # from each node's next start
            self.faults.stop()
            self._require(self._is_ready, "all nodes have the newest protocol version")
            self.faults.stopped = False
            self.faults.start()
        return True

    def _is_ready(self) -> bool:
        rafts = [machine.process.raft for machine in self.endpoints if machine.process is not None]
        self._raised |= {raft.node_id for raft in rafts if raft.membership.version == PROTOCOL_VERSION}
        return len(self._raised) == NODES

    def _strike(self) -> None:
        self.network.has_link_between_sites = self._may_rejoin = False
        order = self._rng.choices(self.plan.sites, k=self._rng.randint(1, 2))
        order.append(self._rng.choice([site for site in self.plan.sites if site != order[-1]]))
        ahead_ms, pause_us = self._rng.choice([(0, 0), (0, 2500 * MS), (0, 2500 * MS), (60_000, 0)])
        for number, site in enumerate(order, 1):
            if number == len(order) and pause_us:      # promotions in quick succession run ahead of the clock
                ahead_us = (Promotion("", max(self.oracle.oracles), 0).time_ms - self.endpoints[0].wall_ms()) * MS
                self.events.run(self.events.now + max(0, ahead_us) + pause_us)
            for machine in self.endpoints:
                machine.wall_ahead_ms = ahead_ms * (machine.site == order[0])
            self._begin_timeline_in(site)
        self.note("the sites meet")
        self.network.has_link_between_sites = True
        self._require(lambda: len({timeline_of(machine.term) for machine in self.endpoints}) == 1, "the sites meet")
        if self.oracle.membership.active_site != order[-1]:
            if pause_us:
                raise Violation(f"order: sites were promoted as {order}, and {self.oracle.membership.active_site} wins")
            self._require(self._reports_conflict, "a conflict is reported")
            self._begin_timeline_in(order[-1])
        elif pause_us:
            self._wait(5)
            self._require(lambda: not self._reports_conflict(), "no conflict is reported")
        self._survivor, self._may_rejoin = order[-1], True

    def _reports_conflict(self) -> bool:
        return any(each.process and each.process.node.sites.describe_node()["conflict"] for each in self.endpoints)

    def _require(self, condition: Callable[[], bool], what: str) -> None:
        if not self._wait(500, condition):
            raise Violation(f"timed out waiting until {what}")

    def _begin_timeline_in(self, site: str) -> None:
        """Repeat the promotion until a majority of the site has the first entry of a new timeline."""
        known = set(self.oracle.oracles)
        machines = [machine for machine in self.endpoints if machine.site == site]

        def has_begun() -> bool:
            if sum(timeline_of(each.disk.durable.last_term) not in known for each in machines) > len(machines) // 2:
                applied = [each.membership.promotions[-1:] for each in self.oracle.oracles.values()]
                return any(promotion.timeline not in known for last in applied for promotion in last)
            if (process := (machine := self._rng.choice(machines)).process) is not None:
                process.later(0, self._promote, machine)
            return False

        self._require(has_begun, f"site {site} is promoted")

    def _promote(self, machine: Machine) -> None:
        process = machine.process
        if process.raft.role != LEADER:
            super()._promote(machine)
        elif not self._may_rejoin:
            with suppress(ChangeRefused):
                process.node.sites.renew(machine.site, process.raft.term)
                self.note(f"{machine.node_id} renews its site's timeline")
                process.node.ingress.request_wake()

    def _rejoin(self, machine: Machine) -> None:
        if self._may_rejoin:
            super()._rejoin(machine)


def _check_revisions(models: dict[int, State]) -> None:
    changes: dict[int, list[Any]] = {}
    for model in models.values():
        for revision, events in groupby(model.events, attrgetter("revision")):
            if changes.setdefault(revision, own := list(events)) != own:
                raise Violation(f"revision {revision} is used again: for {changes[revision]}, and for {own}")


def _check_lease_ids(done: list[Request]) -> None:
    grants = [each for each in done if each.opcode == Opcode.LEASE and each.body[-24] == LeaseOp.GRANT]
    counts = Counter(int.from_bytes(each.payload, "little") for each in grants if each.status == Status.OK)
    if repeated := [lease_id for lease_id, count in counts.items() if count > 1]:
        raise Violation(f"lease IDs {repeated} are used again")
