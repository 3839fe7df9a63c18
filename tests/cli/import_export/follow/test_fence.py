"""After a cutover, no server of a Redis with replicas and Sentinels accepts a write."""

import shlex
import subprocess
from contextlib import ExitStack
from typing import Any

import pytest
import redis

from fastkv.chaos.local.ports import free_ports
from tests.api.redis.real_redis import NEWER_SERVERS, both_installed
from tests.cli.import_export.follow.faults import before_the_pause, fail_in_the_pause
from tests.cli.import_export.following import (
    PATIENCE_S,
    Import,
    Source,
    is_paused,
    run,
    running_redis,
    running_replica,
    running_sentinel,
)
from tests.framework.cluster import Node, eventually

pytestmark = [pytest.mark.e2e, both_installed, pytest.mark.xdist_group("cli-follow")]


def view(sentinel: Source, name: str) -> str:
    """Return a field of what a Sentinel knows about the primary."""
    fields = sentinel.call("SENTINEL", "MASTER", "main")
    return str(fields[fields.index(name.encode()) + 1].decode())


@pytest.mark.parametrize("program", ["redis-server", *NEWER_SERVERS])
def test_sentinels_promote_no_replica(node: Node, call: Any, program: str) -> None:
    with ExitStack() as stack:
        source = stack.enter_context(running_redis(program=program))
        replicas = [stack.enter_context(running_replica(source, program=program)) for _ in range(2)]
        sentinels = [stack.enter_context(running_sentinel(source, program=program)) for _ in range(3)]
        for sentinel in sentinels:
            sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", 3000)
        source.call("SET", "k", "v")
        result = run(node, source.url, "--cutover")
        assert (result.exit_code, call("GET", "k")) == (0, b"v"), result.output
        eventually(lambda: int(view(sentinels[0], "last-ping-sent")) > 3500, within_s=PATIENCE_S, what="the silence")
        assert {(view(each, "flags"), int(view(each, "port"))) for each in sentinels} == {("master", source.port)}
        assert all(map(is_paused, [source, *replicas]))
        result = run(node, source.url, "--cutover")
        assert "already complete" in result.stdout, result.output

        for line in result.stderr.splitlines():
            if line.startswith("  redis-cli"):
                subprocess.run(shlex.split(line), check=True, timeout=PATIENCE_S)
        assert not any(map(is_paused, [source, *replicas]))
        assert {view(each, "down-after-milliseconds") for each in sentinels} == {"3000"}


@pytest.mark.long
def test_a_refused_or_failed_cutover_leaves_everything_as_it_was(
    node: Node, source: Source, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running_replica(source) as replica, running_sentinel(source, password="hunter2") as sentinel:
        assert f"{source.port} for main" in run(node, sentinel.url, "--follow", REDISCLI_AUTH="hunter2").stderr
        source.call("ACL", "SETUSER", "mover", "on", "nopass", "+psync", "+replconf", "+info", "+client")
        replica.call("ACL", "SETUSER", "mover", "on", "nopass", "+info", "+client")
        url, needed = f"{source.url}?user=mover", "+pubsub|numsub +subscribe &__sentinel__:hello"
        assert needed in run(node, url, "--cutover").stderr
        source.call("ACL", "SETUSER", "mover", *needed.split())
        assert "FASTKV_SENTINEL_PASSWORD" in run(node, url, "--cutover").stderr
        fail_in_the_pause(monkeypatch)
        assert "the link broke" in run(node, url, "--cutover", FASTKV_SENTINEL_PASSWORD="hunter2").stderr
        assert not any(map(is_paused, [source, replica]))
        assert view(sentinel, "down-after-milliseconds") == "30000"


def test_an_address_that_leads_to_another_server_is_not_paused(node: Node, source: Source) -> None:
    with running_redis() as other, running_replica(source, "--replica-announce-port", str(other.port)):
        result = run(node, source.url, "--cutover")
        assert (result.exit_code, "--primary-only" in result.stderr, is_paused(source)) == (1, True, False)
        assert run(node, source.url, "--cutover", "--primary-only").exit_code == 0
        assert (is_paused(source), is_paused(other)) == (True, False)


@pytest.mark.long
def test_a_promotion_before_the_pause_fails_it(node: Node, source: Source, monkeypatch: pytest.MonkeyPatch) -> None:
    with running_replica(source) as replica:
        before_the_pause(monkeypatch, lambda: replica.call("REPLICAOF", "NO", "ONE"))
        assert run(node, source.url, "--cutover").exit_code == 1
        assert not any(map(is_paused, [source, replica]))


@pytest.mark.long
def test_the_replica_of_a_replica_is_paused(node: Node, source: Source) -> None:
    with running_replica(source) as replica, running_replica(replica) as last:
        assert run(node, source.url, "--cutover").exit_code == 0
        last.call("REPLICAOF", "NO", "ONE")
        assert is_paused(last)


@pytest.mark.long
def test_following_survives_a_failover_by_sentinel(node: Node, source: Source, call: Any) -> None:
    with running_replica(source) as replica, Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        with running_sentinel(source) as sentinel:
            sentinel.call("SENTINEL", "SET", "main", "down-after-milliseconds", 3000)

            def knows_replica() -> bool:
                return any(b"ok" in fields for fields in sentinel.call("SENTINEL", "REPLICAS", "main"))

            eventually(knows_replica, within_s=PATIENCE_S, what="the replica")
            sentinel.call("SENTINEL", "FAILOVER", "main")
            # Sentinel disconnects the clients of each server that it reconfigures.
            patiently = {"within_s": PATIENCE_S, "ignoring": redis.ConnectionError}
            eventually(lambda: replica.info("role") == "master", what="the promotion", **patiently)
            replica.call("SET", "k", "v")
            assert run(node, source.url, "--cutover").exit_code == 1, "it is no longer the primary"
            assert f"its primary, 127.0.0.1:{replica.port}" in importer.wait()[1]
            eventually(lambda: source.info("master_link_status") == "up", what="the demotion", **patiently)
            result = run(node, replica.url, "--cutover")
            assert (result.exit_code, call("GET", "k"), is_paused(source)) == (0, b"v", True), result.output


@pytest.mark.long
def test_a_cluster_with_one_shard(node: Node, call: Any) -> None:
    options = [("--cluster-enabled", "yes", "--cluster-port", str(port)) for port in free_ports(2)]
    with running_redis(*options[0]) as source, running_redis(*options[1]) as replica:
        source.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        replica.call("CLUSTER", "MEET", "127.0.0.1", source.port, options[0][-1])

        def is_formed() -> bool:
            return all(b"cluster_state:ok" in each.call("CLUSTER", "INFO") for each in (source, replica))

        eventually(is_formed, within_s=PATIENCE_S, what="the cluster")
        replica.call("CLUSTER", "REPLICATE", source.call("CLUSTER", "MYID"))
        eventually(lambda: replica.info("master_link_status") == "up", within_s=PATIENCE_S, what="the replica")
        source.call("SET", "k", "v")
        assert (run(node, source.url, "--cutover").exit_code, call("GET", "k")) == (0, b"v")
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        assert is_paused(replica)
