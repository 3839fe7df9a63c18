"""A cluster of real processes in the sites a and b, and the commands of its operator."""

import json
from contextlib import contextmanager

from fastkv.chaos.injection.proxy import BLOCKED, PASS
from tests.cli.in_process import run
from tests.framework.clients import binary_client, cli_environment
from tests.framework.cluster import eventually
from tests.framework.security import running_secure_cluster

ELECTIONS = {"election_timeout_ms": 500}
"""The leader's election timeout decides how long a promotion waits."""


class TwoSites:
    def __init__(self, cluster):
        self.cluster, self.a, self.b = cluster, cluster.site("a"), cluster.site("b")

    def attempt(self, nodes, *arguments, stdin=None):
        """Run a command with these nodes as its endpoints."""
        environment = cli_environment(nodes[0]) | {"FASTKV_ENDPOINTS": ",".join(node.endpoint for node in nodes)}
        return run(*map(str, arguments), env=environment, stdin=stdin)

    def run(self, nodes, *arguments):
        result = self.attempt(nodes, *arguments, "--json")
        assert result.exit_code == 0, (result.output, result.exception)
        return json.loads(result.stdout)

    def refusal(self, nodes, *arguments):
        result = self.attempt(nodes, *arguments)
        assert isinstance(result.exception, SystemExit), (result.output, result.exception)
        return result.stderr

    def switch(self, site):
        """Repeat the command while a busy machine lets the site lag."""
        nodes = self.cluster.site(site)
        eventually(lambda: self.attempt(nodes, "site", "switch", site).exit_code == 0, what=f"the switch to {site}")

    def promote(self, site):
        return self.run(self.cluster.site(site), "site", "promote", site, "--yes", "--wait", 60)

    def rejoin(self, site):
        file = self.cluster.directory / "lost.rdb"
        arguments = "site", "rejoin", site, "--save", file, "--yes", "--timeout", 60
        return self.run(self.cluster.site(site), *arguments)["clusters"][0]

    def set_link(self, rule=PASS):
        self.cluster.network.set_between(self.a, self.b, rule)
        self.cluster.network.set_between(self.b, self.a, rule)

    @contextmanager
    def cut(self):
        self.set_link(BLOCKED)
        yield
        self.set_link(PASS)


def sites_of(node):
    return {site["name"]: site for site in node.status().get("sites", ())}


def is_superseded(node):
    return node.status().get("site", {}).get("is_superseded")


def replicate(*nodes):
    """Wait until these nodes have applied all acknowledged writes, and would keep them if they were killed."""
    for node in nodes:
        with binary_client(node) as kv:
            kv.get("anything")
        wait_until_durable(node)


def wait_until_durable(node):
    """Wait until a node has written what it has applied. It may apply a committed entry first."""
    applied = node.health()["applied_index"]
    eventually(lambda: node.request("GET", "/cluster/log?limit=1")[1]["durable_index"] >= applied, what="the write")


def kill(nodes):
    for node in nodes:
        node.kill()


def start(nodes):
    for node in nodes:
        node.start()
    eventually(lambda: all(node.health() for node in nodes), what="the nodes to start")


@contextmanager
def two_sites(directory, nodes=3, *, secure=False, settings={}, **options):  # noqa: B006
    """Start this many nodes in each site. Their links pass through proxies, unless they have TLS."""
    options = {"tls": secure, "auth": secure, "proxied": not secure, "sites": "ab"} | options
    with running_secure_cluster(directory, 2 * nodes, settings={"raft": ELECTIONS, **settings}, **options) as cluster:
        yield TwoSites(cluster)
