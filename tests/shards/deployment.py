"""Clusters of real processes that become shards, and the commands of their operator."""

import json
from contextlib import ExitStack
from itertools import count

import redis

from fastkv.chaos.local.node import merge_settings
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.cli.in_process import run
from tests.framework.clients import ADMIN, TIMEOUT_S, binary_client, cli_environment, redis_client, tls_context
from tests.framework.cluster import eventually
from tests.framework.security import secure_cluster

LOW, MIDDLE, HIGH = "{b}", "{c}", "{a}"
"""Tags of the slots 3300, 7365 and 15495. Three shards have one each, and a first split moves only HIGH."""


def cluster_port(node) -> int:
    return int(node.environment["KV_REDIS_CLUSTER_PORT"])


def cluster_port_client(node, **options) -> redis.Redis:
    """Return a client without a cluster mode, which sees only the node's own shard."""
    return redis_client(node, port=cluster_port(node), **options)


def states(node) -> dict[str, str]:
    """Return the state of each shard that a node knows."""
    overview = node.request("GET", "/cluster/overview")[1] if node.listens() else {}
    return {row["name"]: row["state"] for row in overview.get("shards", ())}


def users(cluster) -> set[str]:
    return set(cluster.leader().request("GET", "/cluster/access")[1]["users"])


class Deployment(ExitStack):
    """With `secure`, all clusters have TLS from one CA, and authentication. `settings` apply to all of them."""

    def __init__(self, directory, *, secure=False, settings={}):  # noqa: B006
        super().__init__()
        self.directory, self.clusters, self._settings, self._numbers = directory, [], settings, count()
        self._authority = CertificateAuthority.create(directory / "certs", "tests", days=90) if secure else None
        self.ca = str(directory / "certs/ca.crt")

    def add(self, name, nodes=1, ports=None, sites=(), **sections):
        """Return a cluster that is not started. Without its `password_file`, it cannot connect to the others."""
        directory, is_secure = self.directory / name, self._authority is not None
        directory.mkdir()
        (password_file := directory / "password").write_text(ADMIN.password * is_secure + "\n")
        settings = {"cluster": {"name": name}, "shards": {"user": ADMIN.name, "password_file": str(password_file)}}
        if is_secure:
            (directory / "certs").symlink_to(self.directory / "certs")
            issued = self._authority.node(name, WILDCARD_NODE, [HOST], days=90)
            cert, key = (str(issued.with_suffix(end).replace(directory / f"node{end}")) for end in (".crt", ".key"))
            settings["tls"] = {"ca": self.ca, "cert": cert, "key": key}
        settings = merge_settings(merge_settings(settings, self._settings), sections)
        options = {"auth": is_secure, "settings": settings, "ports": ports, "sites": sites}
        cluster = secure_cluster(directory, nodes, tls=False, **options)
        self.enter_context(cluster).password_file = password_file
        for node in cluster:
            node.environment["KV_REDIS_CLUSTER_PORT"] = str(*free_ports(1))
            node.tls = tls_context(node) if is_secure else None
        self.clusters.append(cluster)
        return cluster

    def start(self, sites=(), **sizes):
        """Start clusters with these names and numbers of nodes, and make them the shards."""
        clusters = [self.add(name, nodes, sites=sites) for name, nodes in sizes.items()]
        for cluster in clusters:
            for node in cluster:
                node.start()
        for cluster in clusters:
            cluster.wait_until_ready()
        self.run("shard", "init", *(cluster.endpoints for cluster in clusters))
        self.wait_until_serving(*clusters)
        return clusters

    @property
    def nodes(self):
        return [node for cluster in self.clusters for node in cluster]

    @property
    def seed(self):
        """The first node that is running."""
        return next(node for cluster in self.clusters for node in cluster if node.running)

    def attempt(self, *arguments):
        nodes = sorted((node for cluster in self.clusters for node in cluster), key=lambda node: not node.running)
        return run(*map(str, arguments), env=cli_environment(nodes[0]))

    def run(self, *arguments):
        result = self.attempt(*arguments)
        assert result.exit_code == 0, (result.output, result.exception)
        return result.stdout

    def refusal(self, *arguments):
        result = self.attempt(*arguments)
        assert isinstance(result.exception, SystemExit), (result.output, result.exception)
        return result.stderr

    def status(self, *clusters):
        """Return the rows of `fastkv shard status` by name."""
        endpoints = ",".join(cluster.endpoints for cluster in clusters) or self.seed.endpoint
        result = self.attempt("shard", "status", "--json", "--endpoints", endpoints, "--timeout", 2)
        return {row["name"]: row for row in json.loads(result.stdout)["shards"]}

    def wait_until_serving(self, *clusters):
        """Wait until each node knows that exactly these shards serve, and has the same users as the first."""

        def knows(node):
            is_known = states(node) == {each.name: "serving" for each in clusters}
            return is_known and not node.metric("shard_users_outdated")

        for cluster in clusters:
            eventually(lambda nodes=cluster: all(map(knows, nodes)), every_s=0.1, what=f"shard {cluster.name} to serve")

    def save(self, cluster):
        file = self.directory / f"{next(self._numbers)}.fkvbackup"
        self.run("snapshot", "save", file, "--shard", cluster.name, "--endpoints", cluster.endpoints)
        return file

    def restore(self, file, cluster, *flags):
        for node in cluster:
            self.run("snapshot", "restore", file, "--config", cluster.config, "--node-id", node.node_id, *flags)
        return cluster

    def begin(self, source, standby):
        """Begin a split, and return its standby, which is restored but not started."""
        self.run("shard", "split", "begin", "--yes", "--endpoints", source.endpoints)
        return self.restore(self.save(source), standby, "--standby")

    def finish(self, standby):
        self.run("shard", "split", "finish", standby.endpoints, "--wait", 120)

    def split(self, source, standby):
        self.begin(source, standby).start()
        self.finish(standby)
        return standby

    def client(self, user=None, **options):
        return binary_client(self.seed, user, follow_leader=True, **options)

    def redis(self, **options):
        if self._authority:
            options = {"ssl": True, "ssl_ca_certs": self.ca, "username": "admin", "password": ADMIN.password} | options
        return redis.RedisCluster(HOST, cluster_port(self.seed), socket_timeout=TIMEOUT_S, **options)


def release(source, standby):
    """Release the slots, however far the standby lags."""
    with binary_client(source.leader(), follow_leader=True) as kv:
        kv.admin({"do": "shard", "action": "release", "standby": standby.endpoints.split(",")})
