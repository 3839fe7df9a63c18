"""An operator makes random mistakes with `member`, `leader`, `import` and `snapshot restore`.

Status 0 must mean that the output is true. A command must change no cluster but the one that it names, and a refused
change of members must change nothing.
"""

import json
import os
import random
import subprocess
import sys
from contextlib import contextmanager
from itertools import count
from typing import NamedTuple

import pytest

from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.cli.output import Exit
from tests.e2e.redis_collections import contents, raw_redis
from tests.framework.clients import redis_client
from tests.framework.cluster import eventually
from tests.seeds import seeds

pytestmark = pytest.mark.e2e

KEYS = 16
NEW_IDS = ("node-2", "node-3")


class Source(NamedTuple):
    """An argument of `import`, its keys, and all keys of the store that it came from."""

    argument: str
    keys: dict
    whole: dict


class Backup(NamedTuple):
    """A file, and the state that it has."""

    file: object
    cluster: str
    keys: dict
    state_hash: str


def home(cluster):
    """Return the member that is never removed."""
    return cluster.nodes["node-1"]


def keys_of(*clusters):
    found = {}
    for cluster in clusters:
        with raw_redis(home(cluster)) as call:
            found |= contents(call)
    return found


def members_of(cluster):
    return {each["id"]: each["raft"] for each in home(cluster).request("GET", "/cluster/members")[1]["members"]}


class Operator:
    """Runs commands on two shards and an ordinary cluster, and checks them."""

    def __init__(self, deployment, seed):
        self.site, self.random, self.numbers = deployment, random.Random(seed), count()
        self.shards = deployment.start(a=1, b=1)
        self.ordinary = deployment.add("o")
        self.ordinary.start()
        self.spares, self.backups = {}, []
        self.dead_address = f"{HOST}:{free_ports(1)[0]}"

    @property
    def clusters(self):
        return [*self.shards, self.ordinary]

    def group_of(self, cluster):
        return self.shards if cluster in self.shards else [cluster]

    def run(self, *arguments):
        """Return the exit status and the JSON output. Print the command, for the report of a failure."""
        result = self.site.attempt(*arguments, "--json")
        print("fastkv", *arguments, "->", result.exit_code, result.output)
        assert isinstance(result.exception, SystemExit | None), result.exception
        return result.exit_code, json.loads(result.stdout) if result.exit_code == 0 else {}

    def kill_once(self, has_begun, *arguments):
        """Start a command, and kill it as soon as it has had an effect."""
        with subprocess.Popen([sys.executable, "-m", "fastkv", *map(str, arguments)]) as process:
            try:
                eventually(lambda: process.poll() is not None or has_begun(), every_s=0.001)
            finally:
                process.kill()

    def endpoints(self, cluster, *, foreign):
        """Return a cluster's address, perhaps twice, or mixed with a wrong one."""
        node = home(cluster)
        wrong = [self.dead_address, f"{HOST}:{node.http_port}", home(self.random.choice(foreign)).endpoint]
        listed = [node.endpoint, self.random.choice([node.endpoint] * 6 + wrong)]
        return ",".join(self.random.sample(listed, 2))

    def write(self, cluster):
        """Change some keys of a cluster, or of all shards."""
        client = self.site.redis() if cluster in self.shards else redis_client(home(cluster))
        with client:
            for number in self.random.sample(range(KEYS), KEYS // 2):
                client.set(f"string-{number}", self.random.random())
                client.rpush(f"list-{number}", self.random.random())
            client.delete(f"string-{self.random.randrange(KEYS)}")

    # -- members -------------------------------------------------------------------------------------------------------

    def spare(self, cluster, node_id):
        """Return a running node with this ID, which is a member or waits to become one."""
        node = self.spares.get((cluster.name, node_id))
        if node is None:
            node = self.spares[cluster.name, node_id] = cluster.new_node(node_id)
            node.data_path = cluster.directory / f"data-{next(self.numbers)}" / node_id
            node.configure(cluster={"data_dir": str(node.data_path.parent)})
            node.start()
            eventually(node.health)
        return node

    def address(self, cluster, node_id):
        """Return the node's address, or a wrong one."""
        node = home(cluster) if node_id == "node-1" else self.spare(cluster, node_id)
        others = [home(each).endpoint for each in self.clusters] + [each.endpoint for each in self.spares.values()]
        wrong = [self.random.choice(others).replace(HOST, "localhost"), f"{HOST}:{node.http_port}", self.dead_address]
        return node, self.random.choice([node.endpoint] * 3 + wrong)

    def change_members(self, *arguments, cluster):
        """Return the output, or None if the command was refused."""
        before = {each.name: members_of(each) for each in self.clusters}
        endpoints = self.endpoints(cluster, foreign=[each for each in self.clusters if each is not cluster])
        status, output = self.run(*arguments, "--endpoints", endpoints, "--timeout", 60)
        for each in self.clusters:
            if each is not cluster or status not in (Exit.DONE, Exit.UNKNOWN):
                assert members_of(each).keys() == before[each.name].keys()
        if status != Exit.DONE:
            return None
        assert {each["id"] for each in output["members"]} == members_of(cluster).keys()
        assert output.get("shard") == (cluster.name if cluster in self.shards else None)
        return output

    def add(self):
        cluster, node_id = self.random.choice([self.shards[0], self.ordinary]), self.random.choice(NEW_IDS)
        node, address = self.address(cluster, node_id)
        flags = self.random.choice([[], ["--learner"], ["--replaces", "node-7"]])
        output = self.change_members("member", "add", node_id, address, *flags, cluster=cluster)
        if output is None:
            return
        assert members_of(cluster)[node_id] == address
        if "warnings" in output:
            assert address == self.dead_address
            self.correct(cluster, node)
        applied = home(cluster).health()["applied_index"]
        eventually(lambda: node.health()["applied_index"] >= applied, what=f"{node_id} to catch up")

    def update(self):
        cluster = self.random.choice(self.clusters)
        node, address = self.address(cluster, self.random.choice(list(members_of(cluster))))
        output = self.change_members("member", "update", node.node_id, address, cluster=cluster)
        if output is not None and "warnings" in output:
            assert address == self.dead_address
        elif output is not None:
            assert address.replace("localhost", HOST) == node.endpoint
        self.correct(cluster, node)

    def correct(self, cluster, node):
        command = ("member", "update", node.node_id, node.endpoint, "--endpoints", home(cluster).endpoint)
        eventually(lambda: members_of(cluster)[node.node_id] == node.endpoint or self.run(*command)[0] == 0)

    def promote(self):
        cluster, node_id = self.any_member()
        if self.change_members("member", "promote", node_id, cluster=cluster):
            members = home(cluster).request("GET", "/cluster/members")[1]["members"]
            assert [each["role"] for each in members if each["id"] == node_id] == ["voter"]

    def remove(self):
        cluster, node_id = self.any_member()
        if self.change_members("member", "remove", node_id, cluster=cluster):
            assert node_id not in members_of(cluster)
            self.spares.pop((cluster.name, node_id)).kill()

    def transfer(self):
        cluster, node_id = self.any_member()
        leaving = self.random.choice([None, None, "node-1", "node1"])
        arguments = ["--from", leaving] if leaving else [node_id]
        if output := self.change_members("leader", "transfer", *arguments, cluster=cluster):
            (leader,) = [each["id"] for each in output["members"] if each["is_leader"]]
            assert leaving in members_of(cluster).keys() - {leader} if leaving else leader == node_id
            eventually(lambda: home(cluster).health()["leader"] == leader)

    def any_member(self):
        """Return a cluster and the ID of one of its later members, or of a node that is no member."""
        added = [(each, node_id) for each in self.clusters for node_id in NEW_IDS if node_id in members_of(each)]
        return self.random.choice([*added * 3, (self.random.choice(self.clusters), self.random.choice(NEW_IDS))])

    # -- import --------------------------------------------------------------------------------------------------------

    def export(self, cluster):
        """Return a source with some or all keys of a cluster, or of all shards."""
        self.write(cluster)
        whole, own, kind = keys_of(*self.group_of(cluster)), keys_of(cluster), self.random.choice(["json", "rdb", ""])
        if not kind:
            return Source(f"redis://{home(cluster).endpoint}", own, whole)
        file = self.site.directory / f"{next(self.numbers)}.{kind}"
        self.site.run("export", "", file, "--endpoints", home(cluster).endpoint)
        if kind == "rdb" and cluster in self.shards:
            return Source(str(file.with_stem(f"{file.stem}-{cluster.name}")), own, whole)
        if self.random.random() < 0.2:
            os.truncate(file, file.stat().st_size - 3)
        return Source(str(file), whole, whole)

    @contextmanager
    def outage(self, cluster):
        """Sometimes kill the last shard, and yield the timeout for a command."""
        if cluster not in self.shards or self.random.random() > 0.2:
            yield 60
            return
        self.shards[1].close()
        yield 1
        self.shards[1].start()
        self.site.wait_until_serving(*self.shards)

    def load(self):
        origin, cluster = self.random.sample([self.shards[0], self.ordinary], 2)
        source, targets = self.export(origin), self.group_of(cluster)
        deletes = self.random.random() < 0.4
        command = ("import", source.argument, "--replace", *["--delete"] * deletes)
        if self.random.random() < 0.25:
            revision = home(cluster).health()["revision"]
            endpoint = home(cluster).endpoint
            self.kill_once(lambda: home(cluster).health()["revision"] > revision, *command, "--endpoints", endpoint)
        before = keys_of(*targets)
        with self.outage(cluster) as timeout_s:
            endpoints = self.endpoints(cluster, foreign=[origin])
            status, output = self.run(*command, "--endpoints", endpoints, "--timeout", timeout_s)
        after = keys_of(*targets)
        assert keys_of(*self.group_of(origin)) == source.whole
        assert before.keys() & source.whole.keys() <= after.keys(), "it has deleted keys that the origin has"
        if status == Exit.DONE:
            assert after == ({} if deletes else before) | source.keys
            assert output["new"] + output["replaced"] + output["unchanged"] == len(source.keys)
            assert output["deleted"] == len(before.keys() - after.keys())

    # -- restore -------------------------------------------------------------------------------------------------------

    def save(self):
        cluster = self.random.choice(self.clusters)
        self.write(cluster)
        file = self.site.directory / f"{next(self.numbers)}.backup"
        _, saved = self.run("snapshot", "save", file, "--shard", cluster.name, "--endpoints", home(cluster).endpoint)
        self.backups.append(Backup(file, cluster.name, keys_of(cluster), saved["state_hash"]))

    def restore(self):
        self.save()
        copy = self.site.add(f"copy-{next(self.numbers)}")
        node, accepted = home(copy), []
        for _ in range(4):
            backup = self.random.choice(self.backups)
            flags = self.random.choice([[], [], [], ["--standby"], ["--keep-name"], ["--from-cluster", "b"]])
            file = self.random.choice([backup.file] * 4 + [self.truncated(backup.file)])
            command = ("snapshot", "restore", file, "--config", copy.config, "--node-id", "node-1", *flags)
            if not accepted and self.random.random() < 0.2:
                self.kill_once(node.data_path.with_name(".node-1.restoring").exists, *command)
                accepted += [backup] * node.data_path.exists()
            status, output = self.run(*command)
            if status == Exit.DONE:
                assert (file, output["from"]["cluster"]) == (backup.file, backup.cluster)
                assert (output["keys"], output["state_hash"]) == (len(backup.keys), backup.state_hash)
                assert output.get("shard", {"name": "o"})["name"] == backup.cluster
                assert (output["repeated"], accepted) in ((False, []), (True, [backup]))
                accepted = [backup]
        assert len(accepted) == node.data_path.exists()
        for backup in accepted:
            copy.start()
            if backup.cluster != "o":
                assert node.get("string-0")[1]["code"] == "NO_SLOTS"
                self.site.run("shard", "init", "--undo", node.endpoint)
            assert keys_of(copy) == backup.keys
            copy.close()

    def truncated(self, file):
        part = file.with_suffix(".part")
        part.write_bytes(file.read_bytes()[: self.random.randrange(file.stat().st_size)])
        return part


@pytest.mark.parametrize("seed", seeds(8, quick=1))
def test_status_0_means_that_the_output_is_true(deployment, seed):
    operator = Operator(deployment, seed)
    steps = ["add", "add", "add", "update", "promote", "remove", "transfer", "load", "load", "load", "restore"]
    steps *= 2 if seed == 0 else 4
    for step in operator.random.sample(steps, len(steps)):
        getattr(operator, step)()
