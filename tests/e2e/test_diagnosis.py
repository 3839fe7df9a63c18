"""An operator finds the cause from any node, whichever API and node its client uses."""

import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest
import redis
from click.testing import CliRunner
from redis.backoff import NoBackoff
from redis.retry import Retry

import fastkv
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.cli import cli
from tests.api.etcd.client import EtcdClient, error_of
from tests.e2e.redis_collections import raw_redis
from tests.framework.clients import wait_for_port
from tests.framework.cluster import eventually, running_cluster

pytestmark = pytest.mark.e2e
SLOW_SCRIPT = "-- nightly report\nlocal began = os.clock() while os.clock() - began < 0.2 do end"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), etcd=True) as nodes:
        yield nodes


def text(node, *arguments, status=0):
    done = CliRunner().invoke(cli, [*arguments, "--endpoints", node.endpoint], catch_exceptions=False)
    assert done.exit_code == status, done.output
    return done.output


def report(node, *arguments):
    return json.loads(text(node, *arguments, "--json"))


def test_the_slow_log_names_a_script_and_its_client_on_another_node(cluster):
    first, second = cluster.followers()
    with raw_redis(first, client_name="reports") as call:
        call("EVALSHA", call("SCRIPT", "LOAD", SLOW_SCRIPT), 1, "sales")
    table = text(second, "inspect", "slowlog")
    assert re.search(r"127.0.0.1:\d+ +- +reports +EVALSHA \w+ 1 sales .* nightly report", table)
    with redis.Redis(port=second.raft_port) as client:
        assert b"reports" in [entry["client_name"] for entry in client.slowlog_get(-1)]


def test_the_slow_log_and_the_list_of_clients_cover_every_api(cluster):
    node, other = cluster.followers()
    text(other, "config", "set", "logging.slow_log_us", "0")
    with fastkv.connect(node.endpoint) as kv, EtcdClient(node.etcd_url) as etcd, raw_redis(node) as call:
        expected = {"put by-binary", "get by-binary", "etcd_put by-etcd", "PUT /kv/by-http", "GET by-redis"}

        def all_logged():       # a request that overlaps another may be left out
            kv.put("by-binary", "v")
            kv.get("by-binary")
            etcd.call("KV/Put", key=b"by-etcd")
            node.put("by-http", "v")
            call("GET", "by-redis")
            entries = other.request("GET", "/cluster/slowlog?limit=1000")[1]["entries"]
            return {" ".join(entry["words"]) for entry in entries if entry["address"].startswith(HOST)} >= expected

        eventually(all_logged, within_s=30, what="an entry for each API")
        listed = other.request("GET", "/cluster/clients")[1]["clients"]
        assert {client["api"] for client in listed} == {"binary", "etcd", "http", "redis"}
        assert re.search(rf"{node.node_id} +redis .* get", text(other, "inspect", "clients"))
    assert "10000" in text(other, "config", "set", "slowlog-log-slower-than", "10ms")


def test_the_slow_log_names_the_keys_and_their_database(cluster):
    node, other = cluster.followers()
    expected = [[{"key": key}] for key in ("binary", "a/b", "scripted", "in a transaction")] + [[{"prefix": "k" * 128}]]
    expected += [{"key": "h" * 240}], [{"key": "before SELECT"}]
    text(other, "config", "set", "logging.slow_log_us", "0")
    with fastkv.connect(node.endpoint, db=3) as kv, redis.Redis(port=node.raft_port, db=3) as client:

        def all_logged():
            kv.get("binary")
            node.request("GET", "/kv/a%2Fb?consistency=stale&db=3")
            client.eval("return 1", 1, "scripted", *range(50))
            client.pipeline().echo("no key").llen("in a transaction").execute()
            client.llen("k" * 200)
            node.request("GET", f"/kv/{'h' * 240}?consistency=stale&db=3")
            client.pipeline().spublish("channel", "").llen("before SELECT").select(4).llen("after").execute()
            client.select(3)
            entries = other.request("GET", "/cluster/slowlog?limit=1000")[1]["entries"]
            return all(keys in [entry["keys"] for entry in entries if entry.get("db") == 3] for keys in expected)

        eventually(all_logged, within_s=30, what="the keys of each request")
    text(other, "config", "set", "logging.slow_log_us", "10ms")


def test_monitor_shows_the_clients_of_other_nodes(cluster):
    node, other = cluster.followers()
    with redis.Redis(port=other.raft_port, socket_timeout=60).monitor() as monitor, raw_redis(node) as call:
        call("EVAL", "redis.call('incr', 'seen')", 0)
        awaited = {("tcp", "EVAL"), ("lua", "incr")}
        while awaited:
            line = monitor.next_command()
            awaited.discard((line["client_type"], line["command"].split()[0]))
        assert b"flags=O" in call("CLIENT", "LIST")


def test_hot_keys_are_found_among_many(cluster):
    node, other = cluster.followers()
    with ThreadPoolExecutor() as pool, raw_redis(node, db=2) as call, fastkv.connect(node.endpoint) as kv:
        counting = pool.submit(report, other, "inspect", "hotkeys", "--seconds", "1", "--limit", "3")
        for start in range(0, 10**9, 500):
            call("MGET", *range(start, start + 500), *[b"read\xff"] * 50)
            call("HINCRBY", "written", "f", 1)
            for _ in range(5):
                kv.get("native")
            if counting.done():
                break
    rows = counting.result()["keys"]
    found = [(row["db"], row.get("key"), row["reads_per_s"] > 0, row["writes_per_s"] > 0) for row in rows]
    assert found == [(2, None, True, False), (0, "native", True, False), (2, "written", False, True)]


def test_usage_adds_up_to_the_live_bytes(cluster):
    node = cluster.followers()[0]
    with raw_redis(node, db=5) as call:
        call("MSET", *(word for number in range(1500) for word in (f"user:{number}:name", "v")))
        call("RPUSH", "bull:mail:wait", *["job" * 100] * 1000)
    usage = report(node, "inspect", "usage")
    live = {int(db): one["live_bytes"] for db, one in report(node, "quota", "list")["databases"].items()}
    assert {row["db"]: row["bytes"] for row in usage["databases"]} == live
    assert [(row["prefix"], row["keys"]) for row in usage["prefixes"][:2]] == [("bull:", 1), ("user:", 1500)]
    assert re.search(r"1,000 +list +bull:mail:wait", text(node, "inspect", "usage", "bull:"))
    assert report(node, "inspect", "usage", "user:", "--db", "5")["databases"][0]["keys"] == 1500, "in several parts"


def test_a_new_rate_limit_applies_to_open_connections(cluster):
    node, other = cluster.followers()
    with redis.Redis(port=node.raft_port, retry=Retry(NoBackoff(), 0)) as client, EtcdClient(node.etcd_url) as etcd:

        def is_refused():
            try:
                return client.get("k") is not None
            except redis.RedisError:
                return True

        def refusals():
            by_redis = [is_refused() for _ in range(20)]        # a pipeline would wait instead
            by_etcd = [error_of(etcd, "KV/Range", key=b"k") for _ in range(20)]
            return any(by_redis), any(by_etcd), any(node.get("k")[0] != 404 for _ in range(20))

        assert refusals() == (False, False, False)
        assert other.request("POST", "/cluster/settings", b'{"limits.address_requests_per_s": 3}')[0] == 200
        assert refusals() == (True, True, True)
        assert other.request("POST", "/cluster/settings", b'{"limits.address_requests_per_s": 0}')[0] == 200
        assert refusals() == (False, False, False)


def test_the_log_level_changes_on_all_nodes(cluster):
    node, other = cluster.followers()
    assert "cannot change while a node runs" in text(other, "config", "set", "server.host", "x", status=2)
    with raw_redis(node) as call:
        for level in ("info", "debug"):
            text(other, "config", "set", "logging.level", level)
            call("EVAL_RO", f"redis.log(redis.LOG_DEBUG, 'at level {level}')", 0)
        call("CONFIG", "SET", "loglevel", "notice")
    eventually(lambda: "at level debug" in node.log_text(), within_s=30, what="the debug line")
    assert "at level info" not in node.log_text()
    assert re.search(r"logging.level +info +info +info", text(other, "config", "get"))


@pytest.mark.long
@pytest.mark.needs("prometheus-redis-exporter")
def test_redis_exporter_has_every_series_of_its_dashboard(cluster):
    node, (port,) = cluster.leader(), free_ports(1)
    with raw_redis(node) as call:
        call("CONFIG", "SET", "maxmemory", "1gb")
        call("SET", "expiring", 1, "EX", 1000)
        call("MGET", "expiring", "missing")
    command = ["prometheus-redis-exporter", "-redis.addr", node.endpoint, "-web.listen-address", f"{HOST}:{port}"]
    with subprocess.Popen([*command, "-export-client-list"]) as exporter:
        try:
            wait_for_port(port)
            with urlopen(f"http://{HOST}:{port}/metrics", timeout=60) as response:
                samples = re.findall(r"^redis_(\w+)(?:{.*})? (\S+)$", response.read().decode(), re.MULTILINE)
        finally:
            exporter.kill()
    assert dict(samples).keys() >= {"uptime_in_seconds", "blocked_clients", "expired_keys_total", "evicted_keys_total"}
    assert {name for name, value in samples if float(value)} >= {
        "up", "connected_clients", "memory_used_bytes", "memory_max_bytes", "db_keys", "db_keys_expiring",
        "commands_total", "commands_duration_seconds_total", "keyspace_hits_total", "keyspace_misses_total",
        "net_input_bytes_total", "net_output_bytes_total", "latency_percentiles_usec", "aof_current_size_bytes",
        "cpu_user_main_thread_seconds_total", "connected_clients_details",
    }  # fmt: skip


def test_reports_work_without_a_majority_and_name_the_missing_nodes(cluster):
    survivor, *others = cluster
    for node in others:
        node.kill()
    assert survivor.request("GET", "/cluster/slowlog")[1]["missing"] == [node.node_id for node in others]
    assert "no answer from node-2, node-3" in text(survivor, "config", "set", "logging.slow_log_us", "-1", status=1)
