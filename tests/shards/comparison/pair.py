"""A real Redis Cluster and shards with the same nodes, slots and keys, and the changes that both undergo.

Shard `a` has the nodes `a1`, `a2` and `a3`, of which the first is its primary at the start.
"""

import subprocess
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.model.shard_map import slot_of
from tests.api.redis.client import OK, Client
from tests.api.redis.real_redis import REFERENCE
from tests.framework.clients import wait_for_port
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, MIDDLE, Deployment, cluster_port

SLOTS = {"a": range(8192), "b": range(8192, 16384), "c": range(4096, 8192)}
REDIS_OPTIONS = {
    "bind": HOST,
    "save": "",
    "repl-diskless-sync-delay": 0,
    "cluster-enabled": "yes",
    "cluster-node-timeout": 4000,
    "cluster-require-full-coverage": "no",
    "cluster-allow-replica-migration": "no",
}


@dataclass
class Member:
    """A node of either side."""

    port: int
    bus_port: int
    process: Any
    id: str = ""

    def __call__(self, *arguments):
        with closing(Client(self.port)) as client:
            reply = client(*arguments)
        assert not isinstance(reply, Exception), (arguments, reply)
        return reply

    def flags(self) -> dict[str, set[str]]:
        """Return the flags of each node that this one knows, by ID."""
        lines = map(str.split, self("CLUSTER NODES").decode().splitlines())
        return {fields[0]: set(fields[2].split(",")) for fields in lines}


class Pair:
    """Both sides have the shards a and b, each of `size` nodes."""

    def __init__(self, deployment: Deployment, size: int) -> None:
        self._deployment = deployment
        self.redis: dict[str, Member] = {}
        self.fastkv: dict[str, Member] = {}
        self.dead: set[str] = set()
        for shard in "ab":
            for number in range(1, size + 1):
                self._add_redis_node(f"{shard}{number}")
            self.redis[f"{shard}1"]("CLUSTER", "ADDSLOTSRANGE", SLOTS[shard][0], SLOTS[shard][-1])
        self._clusters = dict(zip("ab", deployment.start(a=size, b=size), strict=True))
        for shard, cluster in self._clusters.items():
            self._name_nodes(shard, cluster)
        self._wait_for_flags()
        for name, member in self.redis.items():
            if not name.endswith("1"):
                member("CLUSTER", "REPLICATE", self.redis[f"{name[0]}1"].id)
        self._store_keys()
        self._wait_for_replicas()

    @property
    def alive(self) -> list[str]:
        return sorted(self.redis.keys() - self.dead)

    def _add_redis_node(self, name: str) -> None:
        directory = self._deployment.directory / f"redis-{name}"
        directory.mkdir()
        port, bus_port = free_ports(2)
        options = REDIS_OPTIONS | {"port": port, "cluster-port": bus_port, "logfile": "redis.log"}
        arguments = [word for option, value in options.items() for word in (f"--{option}", str(value))]
        process = self._deployment.enter_context(subprocess.Popen([REFERENCE, *arguments], cwd=directory))
        self._deployment.callback(process.kill)
        wait_for_port(port)
        member = Member(port, bus_port, process)
        member.id = member("CLUSTER MYID").decode()
        member("CLUSTER", "SET-CONFIG-EPOCH", len(self.redis) + 1)
        for other in self.redis.values():
            member("CLUSTER", "MEET", HOST, other.port, other.bus_port)
        self.redis[name] = member

    def _name_nodes(self, shard: str, cluster) -> None:
        members = [Member(cluster_port(node), node.raft_port, node) for node in cluster]
        primary = self._agreed_primary(members)
        members.sort(key=lambda member: member is not primary)
        for number, member in enumerate(members, 1):
            member.id = member("CLUSTER MYID").decode()
            self.fastkv[f"{shard}{number}"] = member

    @staticmethod
    def _agreed_primary(members: list[Member]) -> Member:
        def agreed() -> Member | None:
            roles = [(member, member("ROLE")) for member in members]
            primaries = [member for member, role in roles if role[0] == b"master"]
            followed = {role[2] for _, role in roles if role[0] == b"slave"}
            return primaries[0] if len(primaries) == 1 and followed <= {primaries[0].port} else None

        return eventually(agreed, every_s=0.1, what="one primary")

    def _store_keys(self) -> None:
        for side in self.redis, self.fastkv:
            for shard, key in ("a", LOW), ("a", MIDDLE), ("b", HIGH):
                eventually(
                    lambda side=side, shard=shard, key=key: side[f"{shard}1"]("SET", key, "value"),
                    ignoring=AssertionError, every_s=0.1, what="the cluster to serve",
                )  # fmt: skip

    def _wait_for_flags(self, flag: str = "fail") -> None:
        """Wait until each Redis node knows all others, and has this flag on exactly the dead ones."""
        expected = {member.id: {flag} if name in self.dead else set() for name, member in self.redis.items()}

        def has_settled(member: Member) -> bool:
            return {node: flags - {"myself", "master", "slave"} for node, flags in member.flags().items()} == expected

        eventually(lambda: all(has_settled(self.redis[name]) for name in self.alive), every_s=0.1, what="Redis' gossip")

    def _wait_for_replicas(self) -> None:
        """Wait until each Redis node lists all nodes in CLUSTER SLOTS, which needs an offset from each replica."""

        def lists_all(member: Member) -> bool:
            return len({node[1] for _, _, *nodes in member("CLUSTER SLOTS") for node in nodes}) == len(self.redis)

        eventually(lambda: all(map(lists_all, self.redis.values())), every_s=0.1, what="Redis' replicas")

    def _kill(self, *names: str) -> None:
        for name in names:
            self.redis[name].process.kill()
            self.fastkv[name].process.kill()
        self.dead.update(names)

    def kill_replica(self) -> None:
        self._kill("b3")
        self._wait_for_flags()

    def kill_primary(self) -> None:
        """Kill b1, and call its successor b2. Redis needs a command, because one of two primaries is no majority."""
        self._kill("b1")
        self._clusters["b"].leader()        # until the election ends, the nodes name a provisional primary
        if self._agreed_primary([self.fastkv["b2"], self.fastkv["b3"]]) is self.fastkv["b3"]:
            self.fastkv.update(b2=self.fastkv["b3"], b3=self.fastkv["b2"])
        self.redis["b2"]("CLUSTER FAILOVER TAKEOVER")
        self._wait_for_flags()

    def kill_shard(self) -> None:
        self._kill("b1", "b2", "b3")
        self._wait_for_flags("fail" if "c1" in self.redis else "fail?")

    def begin_move(self) -> None:
        """Begin to split c off a. Redis moves one slot at a time, and begins with that of c's key."""
        self._add_redis_node("c1")
        self._standby = self._deployment.begin(self._clusters["a"], self._deployment.add("c"))
        self._standby.start()
        self._name_nodes("c", self._standby)
        self._wait_for_flags()
        source, target = self.redis["a1"], self.redis["c1"]
        target("CLUSTER", "SETSLOT", slot_of(MIDDLE.encode()), "IMPORTING", source.id)
        source("CLUSTER", "SETSLOT", slot_of(MIDDLE.encode()), "MIGRATING", target.id)

    def finish_move(self) -> None:
        source, target = self.redis["a1"], self.redis["c1"]
        eventually(lambda: b"cluster_state:ok" in target("CLUSTER INFO"), every_s=0.1, what="the new primary")
        source("MIGRATE", HOST, target.port, MIDDLE, 0, 60_000)
        for member in target, source:
            with closing(Client(member.port)) as client:
                assert set(client.replies(*(f"CLUSTER SETSLOT {slot} NODE {target.id}" for slot in SLOTS["c"]))) == {OK}
        self._deployment.finish(self._standby)
        self._deployment.wait_until_serving(*self._clusters.values(), self._standby)
        self._wait_for_replicas()
