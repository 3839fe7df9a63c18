"""`redis-cli --cluster`, and the CLUSTER subcommands that runbooks use, on real nodes."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import redis

from tests.api.redis.real_redis import RealRedis, both_installed
from tests.redis.cluster_port import HOST, announced, redis_cli, serving

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

TAGGED = [b"{tag}%04d" % number for number in range(2500)]
KEY_COUNT = len(TAGGED) + 2


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[int]]:
    """Yield the cluster ports of three nodes with data. The first is the primary's."""
    with serving(tmp_path_factory.mktemp("tools")) as (_, by_name):
        with redis.Redis(HOST, by_name["node-1"]) as client:
            client.mset(dict.fromkeys([*TAGGED, b"other"], "value"))
            client.rpush("{tag}list", "a", "b")
        yield [port for _, port in announced(by_name["node-1"])]


def cluster_command(port: int, *arguments: object):
    with redis.Redis(HOST, port, protocol=3) as client:
        return client.execute_command("CLUSTER", *arguments)


@both_installed
@pytest.mark.needs("redis-cli")
def test_redis_loads_the_backup_of_redis_cli(ports: list[int], tmp_path: Path) -> None:
    assert "[OK] Backup created" in redis_cli("--cluster", "backup", f"{HOST}:{ports[1]}", tmp_path)
    assert {node["port"] for node in json.loads((tmp_path / "nodes.json").read_text())} == set(ports)
    (backup,) = tmp_path.glob("*.rdb")
    with closing(RealRedis(tmp_path, options=["--dbfilename", backup.name])) as real:
        assert (real(b"dbsize"), real(b"llen", b"{tag}list")) == (b":%d\r\n" % KEY_COUNT, b":2\r\n")


def test_a_replica_gets_no_copy_that_would_stay_frozen(ports: list[int]) -> None:
    with redis.Redis(HOST, ports[0], single_connection_client=True) as replica:
        replica.execute_command("REPLCONF", "capa", "eof", "capa", "psync2")
        with pytest.raises(redis.ResponseError, match="does not support Redis replicas"):
            replica.execute_command("SYNC")


@pytest.mark.needs("redis-cli")
def test_redis_cli_counts_keys_once_and_calls_each_node(ports: list[int]) -> None:
    seed = f"{HOST}:{ports[2]}"
    assert f"{KEY_COUNT} keys in 1 masters" in redis_cli("--cluster", "info", seed)
    assert "No multiple owners" in redis_cli("--cluster", "check", seed, "--cluster-search-multiple-owners")
    replies = redis_cli("--cluster", "call", seed, "get", "other")
    assert all(f"{HOST}:{port}: value" in replies for port in ports)


def test_the_keys_of_a_slot_are_found_on_all_pages(ports: list[int]) -> None:
    slot = cluster_command(ports[1], "KEYSLOT", "tag")
    assert cluster_command(ports[1], "COUNTKEYSINSLOT", slot) == len(TAGGED) + 1
    for count in 0, 1500, 10_000:
        assert cluster_command(ports[1], "GETKEYSINSLOT", slot, count) == [*TAGGED, b"{tag}list"][:count]


def test_nodes_name_one_shard_and_their_links(ports: list[int]) -> None:
    ids = [cluster_command(port, "MYID") for port in ports]
    (shard_id,) = {cluster_command(port, "MYSHARDID") for port in ports}
    assert shard_id not in ids
    assert {link[b"node"] for link in cluster_command(ports[0], "LINKS")} == set(ids[1:])
