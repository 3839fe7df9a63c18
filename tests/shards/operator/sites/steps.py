"""Commands, outages and disasters. A step that makes no sense in the present state does nothing, or fails.

Between two recoveries, at most one disaster takes disks, and never the last copy of the data.
"""

import re
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.service.access.authentication import hash_token
from tests.framework.clients import binary_client
from tests.framework.cluster import Node, eventually
from tests.shards.operator.faults import Fault
from tests.shards.operator.machines import Result, config_of, deploy_command
from tests.shards.operator.probes import NoAnswerError
from tests.shards.operator.sites.advice import follow_advice
from tests.shards.operator.sites.checks import Checks, voters_of
from tests.shards.operator.sites.client import connected
from tests.shards.operator.sites.commands import Operator
from tests.shards.operator.sites.history import History, Revocation, Write
from tests.shards.operator.sites.plan import Plan
from tests.shards.operator.sites.world import World, cluster_of

ATTEMPTS = 3
"""How often the operator tries a command that nothing but a busy machine stands in the way of."""
GOSSIP_S = 1.5
"""Long enough for the peers to learn what a node has, and for the archive to get it."""
FAILS_ONCE = '{ test -e "$SHARD/tried" || ! touch "$SHARD/tried"; }'


def run_plan(plan: Plan, directory: Path, code: Path, *, patience_s: float = PATIENCE_S) -> None:
    """Run a plan with the product in the directory `code`. An exception gets a note with the commands so far."""
    with World(directory, code, plan) as world, world.explaining(plan):
        history = History(lanes=2 if plan.shards else 1)
        checks = Checks(world, history, patience_s)
        steps = Steps(Operator(world, history, checks))
        for name, *arguments in [["create"], *plan.steps, ["recover"]]:
            world.note(f"## {' '.join([name, *arguments])}")
            getattr(steps, name)(*arguments)
            checks.check_invariants()


class Steps:
    """Each public method is a step. `part` is the number of one of the site's machines, or the name of a shard."""

    def __init__(self, operator: Operator) -> None:
        self._operator = operator
        self._world, self._history, self._checks = operator.world, operator.history, operator.checks
        self._tokens: list[str] = []
        self._copied: Node | None = None
        self._backup: tuple[str, Write] | None = None
        """The last backup of an ordinary cluster, and its last write."""

    def create(self) -> None:
        world, plan = self._world, self._world.plan
        clusters = [world.clusters[world.add_shard(plan.layout)] for _ in range(plan.shards or 1)]
        world.start_all(world.nodes())
        for cluster in clusters:
            cluster.wait_until_ready()
        if plan.shards:
            addresses = [world.endpoints_in("a", name) for name in world.shards]
            assert self._persist(lambda: self._operator.run("a", "shard", "init", *addresses)).succeeded
        for _ in range(plan.script.count("revoke")):
            self._create_token(clusters[0].leader())

    def _create_token(self, node: Node) -> None:
        self._tokens.append(self._operator.new_name("token"))
        request = {"set": "token", "name": self._tokens[-1], "user": "admin", "sha256": hash_token("secret")}
        eventually(lambda: node.request("POST", "/cluster/access", request)[0] == 200)

    def recover(self) -> None:
        follow_advice(self._operator)

    @staticmethod
    def _persist(command: Callable[[], Result], attempts: int = ATTEMPTS) -> Result:
        for _ in range(attempts):
            if (result := command()).succeeded:
                break
        return result

    def _is_whole(self) -> bool:
        """Return whether every node serves the same side."""
        sides = [set(served.values()) for served in self._checks.served.values()]
        return len(self._operator.serving()) == len(self._world.nodes()) and all(len(each) == 1 for each in sides)

    # -- links and machines --------------------------------------------------------------------------------------------

    def cut(self, site: str) -> None:
        self._world.cut(site, self._world.sites)

    def heal(self) -> None:
        self._world.heal()

    def unblock(self) -> None:
        self._world.unblock()

    def stop(self, site: str, part: str = "") -> None:
        self._world.stop_all(self._world.nodes(site, part))

    def start(self, site: str, part: str = "") -> None:
        self._world.start_all([node for node in self._world.nodes(site, part) if node.data_path.exists()])

    def starve(self, site: str) -> None:
        """Let a site learn how far the log reaches, and cut it off before it has received that much."""
        world, nodes = self._world, self._world.nodes(site)
        (cluster,) = world.clusters.values()
        leader, network = cluster.leader(), cluster.network
        keys = leader.health()["keys"]
        world.stop_all(nodes)
        with binary_client(leader) as kv:
            for number in range(64):
                kv.put(f"bulk-{number}", bytes(256 << 10))
        network.bytes_per_s = {node.raft_port: 2 << 20 for node in nodes}
        world.start_all(nodes)
        eventually(lambda: all(node.health()["keys"] > keys for node in nodes))
        self.cut(site)
        network.bytes_per_s = {}

    # -- disasters -----------------------------------------------------------------------------------------------------

    def lose(self, site: str) -> None:
        """Destroy the disks of a site, if every shard has another."""
        world, nodes = self._world, self._world.nodes(site)
        survivors = {cluster_of(node) for node in world.nodes() if node.site != site}
        if self._operator.is_intact and survivors == set(world.shards):
            world.empty(nodes, join=True)
            self._history.record_loss(nodes)
            self._operator.lost.update(nodes)

    def rebuild(self, site: str) -> None:
        """Lose a site, and start it with empty disks as on the first day, without --join."""
        self.lose(site)
        if nodes := [node for node in self._operator.lost if node.site == site and not node.data_path.exists()]:
            self._world.empty(nodes, join=False)
            self._history.record_founding()
            self._world.start_all(nodes)

    def copy(self, site: str) -> None:
        """Take a snapshot of the disk of a site's last node, while the node is paused."""
        for node in self._operator.serving(site)[:1]:
            if node.running and voters_of(node) != {node.node_id}:
                shutil.rmtree(self._world.directory / "copy", ignore_errors=True)
                with node.paused():
                    shutil.copytree(node.data_path, self._world.directory / "copy")
                self._copied = node

    def revert(self) -> None:
        """Return a node to its snapshot. The rest of its site must serve, because nothing repairs a quorum loss."""
        node, operator = self._copied, self._operator
        if node not in self._world.nodes() or not operator.is_intact or voters_of(node) == {node.node_id}:
            return
        if set(self._world.nodes(node.site)) <= set(operator.serving()):
            time.sleep(GOSSIP_S)
            self._world.empty([node], join=True)
            (self._world.directory / "copy").rename(node.data_path)
            self._history.record_loss([node])
            for revocation in self._history.revocations:
                revocation.is_everywhere = False
            operator.lost.add(node)
            self._copied = None
            self._world.start_all([node])

    # -- sites ---------------------------------------------------------------------------------------------------------

    def switch(self, site: str) -> None:
        self._persist(lambda: self._operator.switch(site), ATTEMPTS if self._is_whole() else 1)

    def try_promote(self, site: str) -> None:
        """Ask what a promotion would lose, without confirming it."""
        self._operator.promote(site)

    def promote(self, site: str) -> None:
        """Promote a site. That must succeed in each shard of which exactly this site is left."""
        world, operator = self._world, self._operator
        reached = [node for node in world.listening() if node.site != site and world.are_linked(site, node.site)]
        ready = self._shards_up(site) - set(map(cluster_of, reached))
        for _ in range(ATTEMPTS):
            operator.promote(site, "--yes")
            if not (missing := ready - set(map(cluster_of, operator.serving(site)))):
                return
        self._checks.require(ready == set(world.shards), Fault.BLOCKED_BY_SHARD, f"{missing} were not promoted")

    def status(self, site: str) -> None:
        """Ask for the status, which must cover each shard that runs in the site."""

        def find_problem() -> str:
            listed = {each["cluster"] for each in self._operator.status(site).json.get("clusters", ())}
            return ", ".join(f"{name} is not listed" for name in self._shards_up(site) - listed)

        self._checks.require_eventually(find_problem, Fault.BLOCKED_BY_SHARD)

    def _shards_up(self, site: str) -> set[str]:
        """Return the shards whose nodes in a site all run, and have served."""
        world = self._world
        owners = {lane.shard for lane in self._history.lanes if set(world.nodes(site, lane.shard)) <= lane.seen.keys()}
        up = {name for name in owners if world.listening(site, name) == world.nodes(site, name) != []}
        return up if self._operator.is_intact else set()

    def rejoin(self, site: str) -> None:
        self._operator.rejoin(site, "--save", self._operator.new_name("lost") + ".rdb")

    def remove(self, site: str) -> None:
        """Remove a site's members, through the serving site that the operator has chosen last.

        That is never a removed one: two sides that have removed each other are separate clusters, and never meet.
        """
        operator = self._operator
        for node in self._world.nodes(site):
            others = [other for other in operator.serving(shard=cluster_of(node)) if other not in operator.removed]
            if sites := [other.site for other in others if other.site != site]:
                operator.remove(node, sites[0])

    # -- shards --------------------------------------------------------------------------------------------------------

    def split(self, layout: str, twice: str = "") -> None:
        """Split the only shard into a cluster with this layout. With `twice`, the first deployment fails halfway."""
        world, operator = self._world, self._operator
        if len(world.shards) > 1 or not (serving := operator.serving()):
            return
        may_fail = not self._is_whole() or layout != world.plan.layout
        name = world.add_shard(layout)
        deploy = deploy_command("$NODE.yaml", FAILS_ONCE if twice else "true")
        command = ("shard", "split", "run", "--config", config_of(name), "--deploy", deploy, "--yes", "--json")
        for _ in range(ATTEMPTS + bool(twice)):
            result = operator.run(serving[0].site, *command, shard=cluster_of(serving[0]))
            if result.succeeded or (may_fail and not re.search("--deploy|has not started", result.stdout)):
                break
        self._checks.require(result.succeeded or may_fail, Fault.STUCK, f"the split cannot be repeated: {result.text}")
        if result.succeeded:
            self._checks.require_eventually(lambda: self._find_not_moved(name), Fault.FALSE_REPORT)
            lacking = set(world.plan.layout) - set(layout) - {node.site for node in operator.removed}
            operator.claim(not lacking, f"the promotion of {lacking} would lose all keys of {name}")
        elif not any(node.data_path.exists() for node in world.clusters[name]):
            world.shards.remove(name)

    def _find_not_moved(self, name: str) -> str:
        self._checks.run_round()
        return "" if self._operator.serving(shard=name) else f"{name} serves nothing"

    # -- backups -------------------------------------------------------------------------------------------------------

    def backup(self, site: str) -> None:
        """Back up all shards. The files must have the last writes that the site has served."""
        operator, directory = self._operator, self._world.backups / self._operator.new_name("set")
        directory.mkdir()
        if not operator.run(site, "shard", "backup", "--directory", str(directory)).succeeded:
            return
        files = list(directory.rglob("*.fkvbackup"))
        content = b"".join(map(Path.read_bytes, files))
        for served in self._checks.served.values():
            for last in {last for node, last in served.items() if node.site == site}:
                operator.claim(last.name.encode() in content, f"{directory} lacks {last}")
                self._backup = None if self._world.plan.shards else (str(*files), last)

    def restore(self) -> None:
        """Restore the last backup to the end of the archive, which must lead to the side that was promoted last."""
        if self._backup is None:
            return
        world, (file, backed_up), (lane,) = self._world, self._backup, self._history.lanes
        time.sleep(GOSSIP_S)
        archived = b"".join(path.read_bytes() for path in world.archive.rglob("*") if path.is_file())
        writes = [lane.writes.get(int(number)) for number in set(re.findall(rb"order-(\d{5})", archived))]
        related = [write for write in writes if write.is_done and write.rank.founding == backed_up.rank.founding]
        expected = max([backed_up, *related], key=lambda write: (write.rank, write.number))
        name = self._operator.new_name("restored")
        world.add(name, nodes=1)
        (node,) = world.clusters[name]
        options = ("--config", config_of(name), "--archive", str(world.archive))
        if self._operator.run("", "snapshot", "restore", file, *options).succeeded:
            world.clusters[name].start()
            with connected(node) as client:
                last = eventually(lambda: client.read(lane), ignoring=NoAnswerError)
            self._operator.claim(last.includes(expected), f"{name} ends with {last}, and lacks {expected}")
            world.erase(name)

    # -- tokens --------------------------------------------------------------------------------------------------------

    def revoke(self, site: str) -> None:
        """Remove a token. Status 0 means that no site will admit it again, and a failure names the sites that may."""
        name, operator = self._tokens.pop(), self._operator
        token = f"{name}.secret"
        admitted, _ = self._checks.admitting(token)
        result = operator.run(site, "token", "remove", name)
        self._checks.run_round()
        keepers = admitted & self._checks.admitting(token)[1]
        if keepers and not result.succeeded:
            unreached = [each for each in self._world.sites if not keepers & set(self._world.nodes(each))]
            unnamed = [each for each in unreached if not re.search(rf"sites?\W+(\w+, )*{each}\b", result.text)]
            self._checks.require(not unnamed, Fault.NO_REVOCATION, f"{unnamed} are not named: {result.text}")
        self._history.revocations.append(Revocation(token, keepers, result.succeeded and operator.is_intact))
