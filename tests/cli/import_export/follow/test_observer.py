"""Redis does not rely on the importer as it does on a replica."""

import os
import signal

import pytest
import redis

from tests.api.redis.real_redis import NEWER_SERVERS, both_installed
from tests.cli.import_export.following import PATIENCE_S, Import, Source, running_redis, running_replica
from tests.framework.cluster import Node, eventually

pytestmark = [pytest.mark.e2e, both_installed, pytest.mark.xdist_group("cli-follow")]


@pytest.mark.parametrize("program", ["redis-server", *NEWER_SERVERS])
def test_failover_and_wait_ignore_the_follower(node: Node, program: str) -> None:
    with running_redis(program=program) as source, Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        source.call("SET", "k", "v")
        importer.catch_up(source, node)
        assert source.call("WAIT", 1, 300) == 0
        source.call("FAILOVER")
        importer.wait_for_output("aborted FAILOVER")
        source.call("SET", "k", "still writable")
        with running_replica(source, program=program) as replica:
            importer.catch_up(source, node)
            source.call("FAILOVER")
            eventually(lambda: replica.info("role") == "master", within_s=PATIENCE_S, what="the failover")


@pytest.mark.long
def test_the_follower_does_not_satisfy_min_replicas(node: Node, source: Source) -> None:
    with Import(node.endpoint, source.url, "--follow") as importer:
        with running_replica(source):
            source.call("CONFIG", "SET", "min-replicas-to-write", 1)
            importer.wait_for_output("loaded 0 keys")
        importer.wait_until(lambda: source.info("connected_slaves") == "0", "the end of the link")
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
            source.call("SET", "k", "v")
        with running_replica(source):
            importer.catch_up(source, node)
        assert ("min-replicas-to-write" in importer.output, "new snapshot" in importer.output) == (True, False)


@pytest.mark.long
def test_a_shutdown_waits_only_until_the_changes_are_applied(node: Node, source: Source) -> None:
    source.call("CONFIG", "SET", "shutdown-timeout", 10 * PATIENCE_S)
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        source.call("SET", "k", "v")
        os.kill(int(source.info("process_id")), signal.SIGTERM)
        importer.wait_for_output("reconnecting")
