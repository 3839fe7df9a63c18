"""The rules that hold after every step, whatever the operator did wrong."""

import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import partial
from itertools import combinations, permutations, product

from tests.framework.clients import Login
from tests.framework.cluster import Node, eventually
from tests.shards.operator.faults import Checker, Fault
from tests.shards.operator.probes import NoAnswerError
from tests.shards.operator.sites.client import Client, connected
from tests.shards.operator.sites.history import History, Lane, Write
from tests.shards.operator.sites.world import World, cluster_of, label

ELECTION_S = 4
"""How long a step waits for nodes that could elect a leader. If they take longer, it only exercises less."""

Served = dict[Lane, dict[Node, Write]]
"""The last write of each lane, at each node that serves it."""


class Checks(Checker):
    def __init__(self, world: World, history: History, patience_s: float) -> None:
        super().__init__(patience_s)
        self._world = world
        self._history = history
        self.served: Served = {}
        """What the last round has found."""
        self._exited: set[Node] = set()

    def check_invariants(self) -> None:
        """Write through every node that serves, until the nodes that reach each other agree."""
        self._world.exited()
        self._wait_for_elections()
        self.require_eventually(self._find_two_writers, Fault.TWO_WRITERS)
        self.require_eventually(self._find_outranked, Fault.WRONG_SIDE)
        exited = set(self._world.exited())
        for node in exited - self._exited:
            self._check_exit(node)
        self._exited = exited
        self._check_tokens()

    # -- clients -------------------------------------------------------------------------------------------------------

    def _reachable_from(self, node: Node) -> list[Node]:
        nodes = self._world.listening(part=cluster_of(node))
        return [other for other in nodes if self._world.are_linked(node.site, other.site)]

    def has_leader(self, node: Node) -> bool:
        """Return whether a request to a node may succeed. Any other would wait for its timeout."""
        leader = node.health().get("leader")
        return any(other.node_id == leader for other in self._reachable_from(node))

    def _awaits_election(self, node: Node) -> bool:
        if self.has_leader(node) or _has_stopped(node):
            return False
        present = {other.node_id for other in self._reachable_from(node) if not _has_stopped(other)}
        return 2 * len(present & voters_of(node)) > len(voters_of(node))

    def _wait_for_elections(self) -> None:
        deadline = time.monotonic() + ELECTION_S
        while any(map(self._awaits_election, self._world.listening())) and time.monotonic() < deadline:
            time.sleep(0.1)

    def clients(self, nodes: Collection[Node]) -> Iterator[tuple[Node, Client, Lane]]:
        """Yield each lane that a node claims."""
        for node in nodes:
            for lane in self._history.lanes:
                with connected(node) as client:
                    try:
                        is_claimed = client.claims(lane)
                    except NoAnswerError:
                        break
                    if is_claimed:
                        yield node, client, lane

    def write_through(self, nodes: Collection[Node], promotion: int = 0) -> set[Lane]:
        """Append to each lane that these nodes serve, and return those lanes. A promotion raises the writes' rank."""
        written = set()
        for node, client, lane in self.clients(list(filter(self.has_leader, nodes))):
            with suppress(NoAnswerError):
                write = self._history.new_write(lane, self._read(node, client, lane), promotion)
                client.write(lane, write)
                lane.record_read(node, write)
                written.add(lane)
        return written

    def _read(self, node: Node, client: Client, lane: Lane) -> Write:
        """Return a lane's last write at a node, and check that the node may serve it."""
        last, before, who = client.read(lane), lane.seen.get(node), f"{label(node)} serves {lane.tag}"
        if before is not None and not last.includes(before):
            self.require(last.rank >= before.rank, Fault.WRONG_SIDE, f"{who} with {last} instead of {before}")
            self.require(node in self._history.consenting, Fault.UNCONFIRMED, f"{who} without {before}")
        self.require(lane.may_continue(last), Fault.LOST_WRITE, f"{who} without the writes after {last}")
        self.require(last.rank >= lane.floors.get(node, last.rank), Fault.WRONG_SIDE, f"{who} again, with {last}")
        lane.record_read(node, last)
        lane.shard = cluster_of(node)
        return last

    def run_round(self) -> None:
        """Write through each node, and then read through each."""
        nodes = list(filter(self.has_leader, self._world.listening()))
        self.write_through(nodes)
        self.served = {lane: {} for lane in self._history.lanes}
        for node, client, lane in self.clients(nodes):
            with suppress(NoAnswerError):
                self.served[lane][node] = self._read(node, client, lane)

    # -- sides that meet -----------------------------------------------------------------------------------------------

    def _find_two_writers(self) -> str:
        self.run_round()
        for lane, served in self.served.items():
            for one, other in combinations(served, 2):
                if served[one] is not served[other] and self._world.are_linked(one.site, other.site):
                    return f"{lane.tag} has {served[one]} at {label(one)}, and {served[other]} at {label(other)}"
        return ""

    def _find_outranked(self) -> str:
        """Return a node that serves even stale reads, although it reaches a node of a side with a higher rank.

        Both sides may instead report that they cannot tell which of them was promoted last.
        """
        for lane, (node, other) in product(self._history.lanes, permutations(self._world.listening(), 2)):
            own, theirs = lane.seen.get(node), lane.seen.get(other)
            if not own or not theirs or own.rank >= theirs.rank or theirs.includes(own):
                continue
            if other not in self._reachable_from(node) or (_reports_conflict(node) and _reports_conflict(other)):
                continue
            if not self._has_given_up(node, lane, own):
                return f"{label(node)} continues with {own}, although {label(other)} has {theirs}"
            lane.floors[node] = max(theirs.rank, lane.floors[node])
        return ""

    @staticmethod
    def _has_given_up(node: Node, lane: Lane, write: Write) -> bool:
        try:
            with connected(node) as client:
                return not client.read(lane, "stale").includes(write)
        except NoAnswerError:
            return _has_stopped(node)

    def _check_exit(self, node: Node) -> None:
        """Check a node that has exited by itself. It has met another side, and must not serve its own again."""
        log, others = self._world.last_log(node), self._reachable_from(node)
        self._world.note(f"# {label(node)} has exited")
        self.require("Traceback" not in log, Fault.TRACEBACK, f"{label(node)}: {log[-2000:]}")
        for lane in self._history.lanes:
            floor, ranks = lane.floors.get(node), [lane.seen[other].rank for other in others if other in lane.seen]
            if floor is None or not (higher := [rank for rank in ranks if rank > floor]):
                continue
            lane.floors[node] = min(higher)
            if floor.founding < min(higher).founding:
                self.require_eventually(partial(_find_unreported, others), Fault.UNREPORTED)

    # -- tokens --------------------------------------------------------------------------------------------------------

    def admitting(self, token: str) -> tuple[set[Node], set[Node]]:
        """Return the serving nodes that admit a token, and those that refuse it."""
        admitting, refusing = set(), set()
        for node in self.served[self._history.lanes[0]]:
            with suppress(NoAnswerError), connected(node) as client:
                (admitting if client.admits(Login(token=token), "any") else refusing).add(node)
        return admitting, refusing

    def _check_tokens(self) -> None:
        for revocation in self._history.revocations:
            if revocation.is_everywhere:
                admitting = list(map(label, self.admitting(revocation.token)[0]))
                self.require(not admitting, Fault.LATE_REVOCATION, f"{admitting} admit a removed token")

    # -- after the advice ----------------------------------------------------------------------------------------------

    def check_nothing_is_lost(self, chosen: dict[Lane, Write]) -> None:
        """Check a healthy cluster: it continues these writes, and serves all others unless a saved file has them."""
        saved = b"".join(path.read_bytes() for path in self._world.saved_files())
        for lane, served in self.served.items():
            node, last = next(iter(served.items()))
            self.require(last.includes(chosen[lane]), Fault.WRONG_SIDE, f"{label(node)} lacks {chosen[lane]}")
            orders = self.orders(node, lane)
            lost = [write for write in lane.kept if write.name not in orders and write.name.encode() not in saved]
            self.require(not lost, Fault.LOST_WRITE, f"neither {label(node)} nor a saved file has {lost}")
        for revocation in self._history.revocations:
            if revocation.keepers and not revocation.is_everywhere:
                self.require_eventually(partial(self._find_admitting, revocation.token), Fault.WRONG_USERS)
                revocation.is_everywhere = True

    def _find_admitting(self, token: str) -> str:
        return ", ".join(f"{label(node)} admits a removed token" for node in self.admitting(token)[0])

    @staticmethod
    def orders(node: Node, lane: Lane) -> set[str]:
        """Return the names of a lane's writes at a node that serves it, and wait through an election."""

        def scan() -> list[set[str]]:
            with connected(node) as client:
                return [client.orders(lane)]

        return eventually(scan, ignoring=NoAnswerError, every_s=0.1)[0]


def voters_of(node: Node) -> set[str]:
    """Return the members of the site that a node takes for the active one."""
    sites = node.status().get("sites", ())
    return {member for site in sites if site["state"] == "active" for member in site["members"]}


def _has_stopped(node: Node) -> bool:
    """Return whether a running node says that it is superseded or rejected."""
    is_superseded = node.status().get("site", {}).get("is_superseded")
    return is_superseded or not node.health().get("checks", {}).get("membership", True)


def _reports_conflict(node: Node) -> bool:
    return any(problem.startswith("conflict") for problem in node.health().get("problems", ()))


def _find_unreported(nodes: list[Node]) -> str:
    problems = [problem for node in nodes for problem in node.health().get("problems", ())]
    return "" if any("cluster" in problem for problem in problems) else f"its problems are {problems}"
