"""The operator's commands. Each checks that status 0 is true, and then the rules that always hold."""

import re
from collections.abc import Collection
from itertools import count
from pathlib import Path

from tests.framework.cluster import Node
from tests.shards.operator.faults import Fault
from tests.shards.operator.machines import Result
from tests.shards.operator.sites.checks import Checks
from tests.shards.operator.sites.history import History, Lane
from tests.shards.operator.sites.world import World, cluster_of, label

TIMEOUT_S = 3
WAIT_S = 10
"""The time limits of commands, many of which wait in vain. No check depends on whether they suffice."""
WAITING = {"switch", "promote", "rejoin", "init", "run", "finish", "cancel"}
NOT_CONFIRMED = "NOT_CONFIRMED"


class Operator:
    def __init__(self, world: World, history: History, checks: Checks) -> None:
        self.world = world
        self.history = history
        self.checks = checks
        self.lost: set[Node] = set()
        """The nodes whose disks a disaster has emptied or reverted since the last recovery."""
        self.removed: set[Node] = set()
        """The nodes that the operator has removed since then."""
        self._numbers = count(1)

    @property
    def is_intact(self) -> bool:
        """Whether every node is a member with its data."""
        return not self.lost and not self.removed

    def new_name(self, prefix: str) -> str:
        return f"{prefix}{next(self._numbers)}"

    def run(self, site: str, *words: str, shard: str = "") -> Result:
        """Run a command in a site. Unless it has an address, it gets those of that site's nodes."""
        if words[:2] != ("snapshot", "restore"):
            has_address = "--endpoints" in words or words[1] == "init" or words[1:3] == ("split", "finish")
            words += () if has_address else ("--endpoints", self.world.endpoints_in(site, shard))
            words += ("--timeout", str(TIMEOUT_S))
            words += ("--wait", str(WAIT_S)) if words[0] in ("site", "shard") and WAITING & set(words[1:3]) else ()
        with self.world.seen_from(site):
            result = self.world.run(words)
        self.checks.require("Traceback" not in result.stderr, Fault.TRACEBACK, result.stderr)
        return result

    def serving(self, site: str = "", shard: str = "") -> list[Node]:
        """Return the nodes that served in the last round, those of the highest rank first."""
        ranks = {node: last.rank for served in self.checks.served.values() for node, last in served.items()}
        return sorted(ranks.keys() & self.world.nodes(site, shard), key=lambda node: (ranks[node], label(node)))[::-1]

    def claim(self, condition: object, detail: str) -> None:
        self.checks.require(condition, Fault.FALSE_REPORT, detail)

    # -- sites ---------------------------------------------------------------------------------------------------------

    def _require_active(self, site: str, shards: Collection[str], promotion: int = 0) -> None:
        """Require that a site has a ready leader in these shards, and takes writes."""
        nodes = [node for node in self.world.listening(site) if cluster_of(node) in shards]
        written: set[Lane] = set()

        def find_problem() -> str:
            if not written.issuperset(lane for _, _, lane in self.checks.clients(nodes)):
                written.update(self.checks.write_through(nodes, promotion))     # further ones could make it ready
            for node, _, lane in self.checks.clients(nodes):
                leaders = [each for each in nodes if cluster_of(each) == cluster_of(node) and _leads(each)]
                if not leaders:
                    return f"{cluster_of(node)} has no leader in site {site}"
                if failed := [name for name, passes in leaders[0].health().get("checks", {}).items() if not passes]:
                    return f"{label(leaders[0])} leads, but fails the checks {failed}"
                if lane not in written:
                    return f"{label(node)} takes no writes of {lane.tag}"
            return ""

        self.checks.require_eventually(find_problem, Fault.FALSE_REPORT)

    def switch(self, site: str) -> Result:
        result = self.run(site, "site", "switch", site, "--json")
        if result.succeeded:
            self._require_active(site, result.json["leaders"])
        self.checks.check_invariants()
        return result

    def promote(self, site: str, *flags: str) -> Result:
        """Promote a site. Wherever that has taken effect, the site outranks all others, even if the command fails."""
        nodes = self.world.listening(site)
        terms = {node: node.health().get("term", 0) for node in nodes}
        result = self.run(site, "site", "promote", site, *flags, "--json")
        elected = {cluster_of(node) for node in nodes if _leads(node) and node.health().get("term", 0) > terms[node]}
        if "--yes" in flags and (result.succeeded or elected):
            self.history.consenting.update(nodes)
            for lane in self.history.lanes:
                lane.permit_branch(nodes)
        if result.succeeded:
            self._require_active(site, self.world.shards, self.history.new_promotion())
        elif "--yes" in flags:
            self._require_active(site, elected, self.history.new_promotion())
        self.checks.check_invariants()
        return result

    def status(self, site: str) -> Result:
        result = self.run(site, "site", "status", "--json")
        for cluster in result.json["clusters"] if result.succeeded else ():
            for each in cluster["sites"] if cluster["leader"] else ():
                if each["state"] == "active":
                    self._require_active(each["name"], [cluster["cluster"]])
        return result

    def rejoin(self, site: str, *options: str) -> None:
        """Rejoin a site, confirm if the command asks, and import what it has saved."""
        before = set(self.world.saved_files())
        command = ("site", "rejoin", site, *options, "--json")
        result = self.run(site, *command)
        self.checks.check_invariants()
        if NOT_CONFIRMED in result.stdout:
            self.history.consenting.update(self.world.nodes(site))
            result = self.run(site, *command, "--yes")
        if result.succeeded:
            self.checks.require_eventually(lambda: self._find_not_serving(site), Fault.FALSE_REPORT)
        self.checks.check_invariants()
        for file in sorted(set(self.world.saved_files()) - before):
            self.import_keys(file)

    def _find_not_serving(self, site: str) -> str:
        self.checks.run_round()
        for node, _, lane in self.checks.clients(self.world.listening(site)):
            if node not in self.checks.served[lane]:
                return f"{label(node)} does not serve {lane.tag}"
        return ""

    def import_keys(self, file: Path) -> None:
        """Import a file into the side that continues. That must not replace the newer value of a key."""
        if file.suffix != ".rdb" or not (serving := self.serving()):
            return
        if self.run(serving[0].site, "import", file.name, shard=cluster_of(serving[0])).succeeded:
            missing = set(re.findall(r"order-\d{5}", file.read_text("latin-1")))
            for lane, served in self.checks.served.items():
                for node in served.keys() & self.world.nodes(serving[0].site):
                    missing -= self.checks.orders(node, lane)
            self.claim(not missing, f"{missing} of {file.name} were not imported")
        self.checks.check_invariants()

    # -- members -------------------------------------------------------------------------------------------------------

    def remove(self, node: Node, site: str) -> None:
        """Remove a member, through another site."""
        result = self.run(site, "member", "remove", node.node_id, "--json", shard=cluster_of(node))
        if result.succeeded:
            self.claim(node.node_id not in [each["id"] for each in result.json["members"]], "it is still listed")
        if result.succeeded or "OUTCOME_UNKNOWN" in result.stdout:
            self.removed.add(node)


def _leads(node: Node) -> bool:
    return node.health().get("leader") == node.node_id
