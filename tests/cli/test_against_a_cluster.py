"""The commands against a real cluster of three processes."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from fastkv.cli.bench import WORKLOADS
from tests.cli.conftest import Fastkv
from tests.cli.processes import ROOT, fastkv
from tests.framework.cluster import Cluster, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as running:
        yield running


@pytest.mark.sample
def test_keys_and_values(cluster: Cluster) -> None:
    data = bytes(range(256)) * 10
    assert fastkv(cluster.endpoints, "put", "grüße", "-", stdin=data)[0] == 0
    for node in cluster:
        assert fastkv(node.endpoint, "get", "grüße") == (0, data, "")


def test_the_rows_of_a_table_in_a_loop(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "rows.csv").write_text("row:1,5\nrow:2,-\nrow:3,-3\nrow:4,7\n")
    loop = f'while IFS=, read -r key value; do {sys.executable} -m fastkv put "$key" "$value"; done < "$0"'
    environ = {**os.environ, "FASTKV_ENDPOINTS": cluster.endpoints}
    subprocess.run(["bash", "-c", loop, str(tmp_path / "rows.csv")], cwd=ROOT, env=environ, check=True, timeout=60)
    assert fastkv(cluster.endpoints, "scan", "row:")[1] == b"row:1\t5\nrow:2\t-\nrow:3\t-3\nrow:4\t7\n"


@pytest.mark.parametrize(("answer", "status", "left"), [("n", 1, 3), ("y", 0, 0)])
def test_on_a_terminal_it_asks_before_it_deletes_many(
    cluster: Cluster, answer: str, status: int, left: int
) -> None:
    for key in ("asked:a", "asked:b", "asked:c"):
        assert fastkv(cluster.endpoints, "put", key, "1")[0] == 0
    person, terminal = os.openpty()
    os.write(person, f"{answer}\n".encode())
    command = [sys.executable, "-m", "fastkv", "del", "--prefix", "asked:", "--endpoints", cluster.endpoints]
    done = subprocess.run(command, cwd=ROOT, stdin=terminal, capture_output=True, text=True, timeout=60, check=False)
    os.close(terminal)
    os.close(person)
    assert (done.returncode, "Delete the 3 keys with prefix 'asked:'?" in done.stderr) == (status, True), done
    assert len(fastkv(cluster.endpoints, "scan", "asked:")[1].splitlines()) == left


def test_concurrent_increments_are_not_lost(cluster: Cluster) -> None:
    command = [sys.executable, "-m", "fastkv", "incr", "visits", "--by", "2", "--timeout", "60"]
    environ = {**os.environ, "FASTKV_ENDPOINTS": cluster.endpoints}
    running = [subprocess.Popen(command, cwd=ROOT, env=environ, stdout=subprocess.PIPE) for _ in range(6)]
    with ThreadPoolExecutor(6) as pool:     # and by HTTP, at every node
        answers = list(pool.map(lambda node: node.request("POST", "/kv/visits?incr=2"), [*cluster] * 20))
    said = [int(process.communicate(timeout=120)[0]) for process in running]
    assert [process.returncode for process in running] == [0] * 6
    assert {status for status, _ in answers} == {200}
    said += [int(answer["value"]) for _, answer in answers]
    assert sorted(said) == list(range(2, 2 * 66 + 1, 2))
    assert fastkv(cluster.endpoints, "get", "visits") == (0, b"132", "")


def test_using_the_http_port_by_mistake_is_reported(cluster: Cluster) -> None:
    node = next(iter(cluster))

    def named() -> bool:
        status, _, errors = fastkv(f"127.0.0.1:{node.http_port}", "get", "k", "--timeout", "1")
        assert status == 4
        return "speaks HTTP" in errors      # on a busy machine the command may time out before the reply

    eventually(named, within_s=60, what="the hint about the HTTP port")


def test_status_queries_every_node(cluster: Cluster) -> None:
    leader = cluster.leader()
    status, out, _ = fastkv(cluster.endpoints, "cluster", "status", "--json")
    view = json.loads(out)
    assert (status, view["leader"]) == (0, leader.node_id)
    assert {node["id"]: node["state"] for node in view["nodes"]} == {
        node.node_id: "Leader" if node is leader else "Follower" for node in cluster
    }
    status, out, _ = fastkv(next(iter(cluster)).endpoint, "cluster", "status")
    assert status == 0
    assert f"leader: {leader.node_id}" in out.decode()
    assert all(node.node_id in out.decode() for node in cluster), "those too that were not named"


@pytest.mark.parametrize("workload", WORKLOADS)
def test_bench_measures(cluster: Cluster, workload: str) -> None:
    arguments = ("--workload", workload, "--count", "2000", "--keys", "500", "--connections", "2", "--depth", "8")
    status, out, errors = fastkv(cluster.endpoints, "bench", *arguments, "--fill", "--json")
    assert status == 0, errors
    result = json.loads(out)
    assert (result["count"], result["ok"], result["missing"], result["errors"]) == (2000, 2000, 0, {})
    assert sum(said["count"] for said in result["operations"].values()) == 2000
    assert result["leader"] == str(cluster.leader().endpoint)
    assert 0 < result["latency_us"]["p50"] <= result["latency_us"]["p99"] <= result["latency_us"]["max"]
    assert result["forwarded"] == 0


@pytest.mark.parametrize(("workload", "consistency"), [("ycsb-f", "linearizable"), ("reads", "stale")])
def test_bench_as_redis_clients(cluster: Cluster, workload: str, consistency: str) -> None:
    arguments = ("--workload", workload, "--consistency", consistency, "--count", "1000", "--keys", "100")
    status, out, errors = fastkv(cluster.endpoints, "bench", "--redis", *arguments, "--fill", "--json")
    assert status == 0, errors
    result = json.loads(out)
    assert (result["protocol"], result["ok"], result["missing"]) == ("redis", 1000, 0)


def test_bench_keeps_to_a_rate(cluster: Cluster) -> None:
    arguments = ("--rate", "500", "--seconds", "2", "--depth", "64")
    status, out, errors = fastkv(cluster.endpoints, "bench", *arguments, "--json")
    result = json.loads(out)
    # The schedule decides how many requests are due; the machine's load only decides how many are sent in time.
    assert 800 < result["ok"] + result["unsent"] < 1200, errors
    assert status == 0 or result["unsent"], errors


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_benchmark_removes_its_keys(cluster: Cluster, how: signal.Signals) -> None:
    fastkv_bench = [sys.executable, "-m", "fastkv", "bench", "--seconds", "60", "--endpoints", cluster.endpoints]
    command = ["env", "--default-signal=INT", *fastkv_bench]        # a shell's background jobs ignore it
    assert fastkv(cluster.endpoints, "scan", "key-")[1] == b""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as running:
        eventually(lambda: fastkv(cluster.endpoints, "scan", "key-", "--limit", "1")[1], within_s=60, what="its keys")
        running.send_signal(how)
        assert running.wait(60) != 0
    assert fastkv(cluster.endpoints, "scan", "key-")[1] == b""


def test_without_a_majority_commands_end_with_status_4(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        for node in cluster.followers():
            node.kill()
        (survivor,) = (node for node in cluster if node.running)
        eventually(lambda: survivor.status().get("is_leader") is False, within_s=60, what="the leader to step down")
        for arguments in (("get", "k"), ("scan",)):
            status, _, errors = fastkv(cluster.endpoints, *arguments, "--timeout", "2")
            assert status == 4, errors
            assert errors.startswith("error: ")
        # Without a leader, no write is in doubt.
        for arguments in (("put", "k", "v"), ("del", "k"), ("incr", "k")):
            for timeout_s in ("0.5", "2"):
                status, _, errors = fastkv(cluster.endpoints, *arguments, "--timeout", timeout_s)
                assert status == 4, errors
                assert "may have been" not in errors
        status, out, _ = fastkv(cluster.endpoints, "cluster", "status", "--json", "--timeout", "2")
        assert status == 4
        assert json.loads(out)["leader"] is None
        states = [node["state"] for node in json.loads(out)["nodes"]]
        assert states.count("Unreachable") == 2
        for node in cluster:
            if node.running:
                node.kill()
        assert fastkv(cluster.endpoints, "get", "k", "--timeout", "1")[0] == 4
        assert fastkv(cluster.endpoints, "bench")[0] == 4


def test_a_detached_cluster_keeps_its_data_over_a_restart(fastkv_cli: Fastkv) -> None:
    endpoints = ",".join(f"localhost:{fastkv_cli.base + i}" for i in range(3))
    data = str(fastkv_cli.data)
    assert fastkv_cli.up("--detach").finish() == 0
    assert fastkv(endpoints, "put", "k", "v", "--timeout", "50")[0] == 0

    def shows_a_leader() -> bool:
        status, text = fastkv_cli.run("cluster", "status", "--data-dir", data)
        return status == 0 and "leader: node-" in text

    eventually(shows_a_leader, within_s=60, what="a leader")        # the shipped timeouts allow elections
    status, text = fastkv_cli.run("cluster", "stop", "--data-dir", data)
    assert (status, text.splitlines()) == (0, [f"cluster | node-{i}: stopped" for i in (1, 2, 3)])
    again = fastkv_cli.up("--detach")
    assert again.finish() == 0, again.text
    assert fastkv(endpoints, "get", "k", "--timeout", "50") == (0, b"v", "")
    status, text = fastkv_cli.run("cluster", "stop", "--data-dir", data, "--json")
    assert json.loads(text) == {"data_dir": data, "nodes": dict.fromkeys(("node-1", "node-2", "node-3"), "stopped")}
    clean = fastkv_cli.up("--detach", "--clean", "--json")
    assert clean.finish() == 0, clean.text
    started = json.loads(clean.text)
    assert started["leader"] in started["nodes"]
    assert ",".join(node["raft"] for node in started["nodes"].values()) == endpoints
    assert fastkv(endpoints, "get", "k", "--timeout", "50")[0] == 3
