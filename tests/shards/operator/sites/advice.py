"""Ends all outages, and follows the advice of `site status`, `shard status`, the nodes' health and their logs.

The operator runs the commands in backticks, confirms when asked, and understands a few phrases. Two steps come from the
guide instead: to promote a site if none serves, and to add a node that is no member.
"""

import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count, product

from tests.framework.cluster import Node
from tests.shards.operator.actions import texts_of
from tests.shards.operator.advice import MIN_ROUNDS, commands_in, ways_in
from tests.shards.operator.faults import Fault
from tests.shards.operator.sites.commands import Operator
from tests.shards.operator.sites.world import cluster_of, label

SETTLE_S = 0.5
"""The pause after a round in which nothing was advised."""

SHARD_STEP = (
    r"(?i)`fastkv (?:shard init |shard split|snapshot save)[^`]*`|\bstop (?:its nodes|the nodes of (\w+))"
    r"|delete the standby's data"
)

Ways = Iterator[tuple[str, Callable[[], object]]]


def follow_advice(operator: Operator) -> None:
    """Return once all nodes are healthy members, and nothing is lost."""
    world, checks = operator.world, operator.checks
    chosen = {lane: lane.last_choice for lane in operator.history.lanes}
    world.heal()
    world.start_all(world.nodes())
    deadline = time.monotonic() + checks.patience_s
    attempts: Counter[str] = Counter()
    for rounds in count(1):
        checks.check_invariants()
        follower = Follower(operator)
        if not follower.problems:
            break
        may_continue = rounds < MIN_ROUNDS or time.monotonic() < deadline
        checks.require(may_continue, Fault.STUCK, "; ".join(follower.problems))
        if ways := dict(follower.find_ways()):
            way = min(ways, key=attempts.__getitem__)
            attempts[way] += 1
            world.note(f"# following {way}")
            ways[way]()
        else:
            time.sleep(SETTLE_S)
    checks.check_nothing_is_lost(chosen)
    operator.lost.clear()
    operator.removed.clear()
    operator.history.consenting.clear()


class Follower:
    """Looks at the cluster once, and turns what it says into steps."""

    def __init__(self, operator: Operator) -> None:
        self._operator = operator
        self._world = world = operator.world
        self._site = self._find_best_site()
        self._health = {node: node.health().get("problems", []) for node in world.listening()}
        status = operator.run(self._site, "site", "status")
        self._warnings = status.stderr.splitlines()
        self._shard_advice = self._ask_shards() if world.plan.shards else []
        serving = operator.serving()
        self.problems = [
            *(f"nothing serves {lane.tag}" for lane, served in operator.checks.served.items() if not served),
            *(f"{label(node)} does not serve" for node in world.nodes() if node not in serving),
            *(f"{label(node)}: {problem}" for node, problems in self._health.items() for problem in problems),
            *(f"{name} {advice}" for name, advice in self._shard_advice),
            *self._warnings,
        ]
        operator.checks.require(status.succeeded or self.problems, Fault.UNEXPLAINED, status.text)

    def _find_best_site(self) -> str:
        """Return the site that the operator wants to continue: the last choice, as far as it is left."""
        pairs = product(self._operator.history.lanes, self._world.listening())
        seen = [(last.rank, last.number, node.site) for lane, node in pairs if (last := lane.seen.get(node))]
        return max(seen, default=(self._world.sites[0],))[-1]

    def _ask_shards(self) -> list[tuple[str, str]]:
        endpoints = ",".join(self._world.endpoints_in(self._site, name) for name in self._world.shards)
        result = self._operator.run(self._site, "shard", "status", "--endpoints", endpoints, "--json")
        rows = result.json.get("shards", ()) if result.stdout else ()
        return [(row["name"], text) for row in rows for text in texts_of(row)]

    def find_ways(self) -> Ways:
        """Yield each thing to do, by its text."""
        for text in self._warnings:
            yield from self._site_ways(text)
        for node, problems in self._health.items():
            for text in problems:
                yield from self._site_ways(text)
                yield from self._member_ways(node, text)
        for name, advice in self._shard_advice:
            for way in ways_in(advice):
                if steps := list(self._shard_steps(name, way)):
                    yield f"{name}: {way}", partial(_run_while_successful, steps)
        for name in self._world.shards:
            if serving := self._operator.serving(shard=name):
                yield from self._ways_back_in(serving[0])
        if not all(self._operator.checks.served.values()):
            yield "the guide: promote a site", partial(self._promote, self._site)

    # -- sites ---------------------------------------------------------------------------------------------------------

    def _site_ways(self, text: str) -> Ways:
        for words in commands_in(text):
            match words:
                case ["site", "rejoin", site, *options] if site in self._world.sites:
                    options += ["--endpoints", self._world.endpoints_in(self._site)]     # as for the status
                    yield " ".join(words), partial(self._operator.rejoin, site, *options)
                case ["site", "promote", site] if site in (*self._world.sites, "NAME"):
                    yield " ".join(words), partial(self._promote, self._site if site == "NAME" else site)

    def _promote(self, site: str) -> None:
        self._operator.promote(site, "--yes")

    # -- members -------------------------------------------------------------------------------------------------------

    def _member_ways(self, node: Node, text: str) -> Ways:
        name = cluster_of(node)
        for words, serving in product(commands_in(text), self._operator.serving(shard=name)[:1]):
            if words[:2] == ["member", "replace"]:
                yield f"{name}: {' '.join(words)}", partial(self._operator.run, serving.site, *words, shard=name)

    def _ways_back_in(self, serving: Node) -> Ways:
        """Yield a step for each node of a cluster that has exited, or that is no member."""
        members, exited = serving.status().get("nodes", {}), self._world.exited()
        for node in self._world.nodes(part=cluster_of(serving)) if members else ():
            if node in exited:
                yield f"the log of {label(node)}", partial(self._save_and_add, node, serving, node.node_id in members)
            elif node.node_id not in members and not node.status().get("nodes"):
                yield f"the guide: add {label(node)}", partial(self._add, node, serving)

    def _save_and_add(self, node: Node, serving: Node, is_member: bool) -> None:
        world, operator = self._world, self._operator
        has_served_alone = any(
            node in lane.seen and not last.includes(lane.seen[node])
            for lane, served in operator.checks.served.items() for last in served.values()
        )  # fmt: skip
        saving = [line for line in world.last_log(node).splitlines() if re.search(r"\bsave\b.*`", line)]
        if has_served_alone and saving:
            world.run_script(re.findall(r"`([^`]+)`", saving[-1]), operator.new_name("saved"))
        world.empty([node], join=True)
        operator.history.record_emptying([node])
        world.start_all([node])
        if is_member:
            operator.remove(node, serving.site)
        self._add(node, serving)

    def _add(self, node: Node, serving: Node) -> None:
        listed = self._world.clusters[cluster_of(node)].settings["cluster"]["nodes"][node.node_id]
        words = ("member", "add", node.node_id, listed["raft"], listed["http"], "--site", node.site)
        self._operator.run(serving.site, *words, shard=cluster_of(node))

    # -- shards --------------------------------------------------------------------------------------------------------

    def _shard_steps(self, name: str, way: str) -> Iterator[Callable[[], bool]]:
        for match in re.finditer(SHARD_STEP, way):
            if commands := commands_in(match[0]):
                yield partial(self._run_shard_command, *commands)
            else:
                yield partial(self._discard, match[1] or name)

    def _run_shard_command(self, words: list[str]) -> bool:
        world = self._world
        if words[1:] == ["split", "finish"]:
            words = [*words, world.endpoints_in(self._site, world.shards[-1])]
        if words[:2] == ["snapshot", "save"] and (file := world.directory / words[2]).exists():
            file.rename(file.with_stem(self._operator.new_name(file.stem)))
        return self._operator.run(self._site, *words).succeeded

    def _discard(self, name: str) -> bool:
        """Delete a cluster that is said to be unused. That excuses no loss of data."""
        self._operator.history.record_emptying(self._world.nodes(part=name))
        self._world.erase(name)
        self._world.shards.remove(name)
        return True


def _run_while_successful(steps: list[Callable[[], bool]]) -> None:
    all(step() for step in steps)
