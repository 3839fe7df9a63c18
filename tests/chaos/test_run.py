"""Whole runs, short ones: they pass, they leave what they say, and what was spoiled afterwards is seen.

They last until enough was tried, however slow the machine is, so that nothing hangs on its speed.
"""

import asyncio
import json
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from fastkv.chaos.checks import linearizability
from fastkv.chaos.checks.convergence import check_convergence
from fastkv.chaos.checks.linearizability import Verdict
from fastkv.chaos.checks.queue_checker import check_queues, read_queue_history
from fastkv.chaos.checks.run_checker import FAIL, check_run
from fastkv.chaos.history import Recorder, read_history
from fastkv.chaos.run import HISTORY, QUEUE_HISTORY, check_linearizability
from fastkv.chaos.run_record import RunRecord
from fastkv.chaos.scenarios import MODES
from fastkv.chaos.workloads.workload import pad_token
from fastkv.client import AsyncClient
from tests.chaos.clusters import LIMIT_S, WHY_NOT, run_cluster
from tests.chaos.runs import good

SECONDS = 5
ROUNDED_S = 0.1
RUN_LIMIT_S = 420

# With an election timeout of 100 ms, nodes that share a disk with heavy tests may never keep a leader.
pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.e2e, pytest.mark.timeout(RUN_LIMIT_S + 20)]


def chaos(mode: str, directory: Path, *options: str) -> dict[str, Any]:
    """A run that passes; its verdict."""
    command = [sys.executable, "-m", "fastkv", "chaos", mode, "--seconds", str(SECONDS), "--json"]
    ran = subprocess.run(
        [*command, "--output", str(directory), *options],
        capture_output=True, text=True, timeout=RUN_LIMIT_S, check=False,
    )  # fmt: skip
    assert ran.returncode == 0, ran.stdout + ran.stderr
    verdict: dict[str, Any] = json.loads(ran.stdout)
    return verdict


@pytest.fixture(scope="module")
def random_failures(tmp_path_factory: pytest.TempPathFactory) -> tuple[dict[str, Any], Path]:
    """One run, for all who look at what it has left."""
    directory = tmp_path_factory.mktemp("random-failures")
    return chaos("random-failures", directory, "--seed", "1"), directory


def check(verdict: dict[str, Any], mode: str) -> None:
    assert verdict["outcome"] == "PASS"
    figures = verdict["figures"]
    assert figures["acknowledged_lost"] == 0
    assert figures["linearizable"] == "yes"
    assert MODES[mode].has_shards or min(figures["changes_told"], figures["past_reads"]) > 0
    assert figures["jobs_popped"] > 0
    assert figures["seconds"] >= SECONDS - ROUNDED_S
    assert set(MODES[mode].required) <= figures["faults"].keys()
    assert sum(figures["faults"].values()) >= 3
    assert figures["operations"] == figures["ok"] + figures["failed"] + figures["unknown"]


def test_random_failures(random_failures: tuple[dict[str, Any], Path]) -> None:
    verdict, directory = random_failures
    check(verdict, "random-failures")
    assert verdict["figures"]["leader_kills"] >= 1
    assert verdict["figures"]["median_gap_after_leader_kill_ms"] > 0
    assert verdict["directory"] == str(directory)


@pytest.mark.sample
def test_etcd_clients_take_part(random_failures: tuple[dict[str, Any], Path]) -> None:
    events = map(json.loads, (random_failures[1] / "history.jsonl").read_text().splitlines())
    done = {event["f"] for event in events if event["client"].startswith("etcd-") and event["ev"] == "ok"}
    assert done == {"get", "put", "cas", "del", "ttl", "txn"}


def test_a_run_leaves_its_files(random_failures: tuple[dict[str, Any], Path]) -> None:
    verdict, directory = random_failures
    written = json.loads((directory / "verdict.json").read_text())
    assert written["figures"] == verdict["figures"]
    drawn = json.loads((directory / "timeline.json").read_text())
    assert drawn["faults"][0]["kind"] == "kill-leader"
    assert {seen["node"] for seen in drawn["resources"]} == {"node-1", "node-2", "node-3"}
    assert any(period["leader"] for period in drawn["leaders"])
    assert (directory / "timeline.png").read_bytes().startswith(b"\x89PNG")
    assert "Leader in term" in "".join((directory / f"node-{n}.log").read_text() for n in (1, 2, 3))


def test_network_partition_with_five_nodes(tmp_path: Path) -> None:
    check(chaos("network-partition", tmp_path, "--seed", "1", "--nodes", "5"), "network-partition")


def test_two_sites(tmp_path: Path) -> None:
    check(chaos("two-sites", tmp_path, "--seed", "1"), "two-sites")
    assert (tmp_path / "lost.rdb").read_bytes().count(b"site-loss/") >= 40


def test_two_shards(tmp_path: Path) -> None:
    check(chaos("two-shards", tmp_path, "--seed", "1"), "two-shards")
    events = map(json.loads, (tmp_path / HISTORY).read_text().splitlines())
    forwarded = {event["f"] for event in events if event["client"].startswith("all-") and event["ev"] == "ok"}
    assert forwarded == {"get", "put", "cas", "del", "ttl", "txn"}


def test_load_test_with_failures(tmp_path: Path) -> None:
    check(chaos("load-test-with-failures", tmp_path, "--seed", "1"), "load-test-with-failures")
    assert any(op.kept for op in read_queue_history(tmp_path / QUEUE_HISTORY))


@pytest.mark.skipif(bool(WHY_NOT), reason=f"network namespaces are NOT tested: {WHY_NOT}")
def test_network_partition_in_namespaces(tmp_path: Path) -> None:
    check(chaos("network-partition", tmp_path, "--seed", "2", "--network", "namespaces"), "network-partition")


# -- it bites ----------------------------------------------------------------------------------------------------------


def lines(directory: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (directory / HISTORY).read_text().splitlines()]


def checked(changed: list[dict[str, Any]], path: Path) -> Verdict:
    path.write_text("".join(json.dumps(line) + "\n" for line in changed))
    return linearizability.check(read_history(path)).verdict


def test_a_lost_and_a_duplicated_job_are_detected(random_failures: tuple[dict[str, Any], Path]) -> None:
    history = read_queue_history(random_failures[1] / QUEUE_HISTORY)
    assert check_queues(history).violations == []
    pop = next(op for op in history if (op.f, op.ev) == ("pop", "ok") and op.jobs)
    unkept = pop._replace(kept=False)       # a fault may repeat a kept pop
    assert "delivered twice" in check_queues([*history, unkept, unkept]).violations[0]
    without_pops = [op for op in history if op.f != "pop"]
    assert "is lost" in check_queues(without_pops).violations[0]


def test_a_stale_read_in_its_history_is_seen(random_failures: tuple[dict[str, Any], Path], tmp_path: Path) -> None:
    """The last read of a key that was written more than once is answered with what had been there before."""
    history = lines(random_failures[1])
    assert checked(history, tmp_path / "as it was") is Verdict.LINEARIZABLE
    said: dict[str, tuple[str, int]] = {}
    inputs = {line["op_id"]: line["in"] for line in history if line["ev"] == "invoke"}
    for line in history:
        if line["ev"] == "ok" and line["f"] == "put" and line["key"].startswith("hot/"):
            older = said.setdefault(line["key"], (inputs[line["op_id"]], line["rev"]))
            if older[1] != line["rev"]:
                key = line["key"]
    last = next(line for line in reversed(history) if (line["ev"], line["f"], line["key"]) == ("ok", "get", key))
    last["out"], last["rev"] = said[key]
    assert checked(history, tmp_path / "spoiled") is Verdict.VIOLATION


def test_a_write_that_was_acknowledged_and_is_not_there_is_seen(
    random_failures: tuple[dict[str, Any], Path], tmp_path: Path
) -> None:
    """A read at the very end finds nothing where something was acknowledged and never deleted."""
    history = lines(random_failures[1])
    with Recorder(tmp_path / HISTORY) as recorder:      # in a short run, every key of the workload may have a TTL
        recorder.ok(recorder.invoke("extra", "put", "kept", "a"), True, rev=10**9)
        recorder.ok(recorder.invoke("extra", "get", "kept"), "a", rev=10**9)
    history += [line | {"op_id": line["op_id"] + 10**9} for line in lines(tmp_path)]
    assert checked(history, tmp_path / "as it was") is Verdict.LINEARIZABLE
    history[-1]["out"], history[-1]["rev"] = None, 0
    assert checked(history, tmp_path / "spoiled") is Verdict.VIOLATION


def test_a_violation_is_in_the_verdict_with_what_shows_it(tmp_path: Path) -> None:
    with Recorder(tmp_path / HISTORY) as recorder:
        for value, revision in (("a", 1), ("b", 2)):
            recorder.ok(recorder.invoke("c", "put", "k", value), True, rev=revision)
        recorder.ok(recorder.invoke("c", "get", "k"), "a", rev=1)
    record = good()
    record.linearizable, record.explanation = check_linearizability(read_history(tmp_path / HISTORY))
    verdict = check_run(record)
    assert verdict.outcome == FAIL
    assert verdict.violations == ["the history is not linearizable"]
    assert "linearizable: NO" in verdict.explanation
    assert "'k'" in verdict.explanation


@pytest.mark.parametrize(("key", "differs"), [("once/1", 1), ("ghost", 2)], ids=["another value", "another key"])
def test_a_node_with_other_data_is_seen(tmp_path: Path, key: str, differs: int) -> None:
    """A node repairs a store that was altered on disk, so another cluster's node answers the scan of node-2."""
    acknowledged = {f"once/{number}": f"w:{number}:2000" for number in range(200)}
    altered = [(key, "w:999:2000") if each[0] == "once/1" else each for each in acknowledged.items()]
    record: RunRecord = good()
    (tmp_path / "other").mkdir()

    async def scenario() -> None:
        async with run_cluster(tmp_path) as cluster, run_cluster(tmp_path / "other", nodes=1) as other:
            for each, writes in ((cluster, acknowledged.items()), (other, altered)):
                async with AsyncClient(each.endpoints, timeout=LIMIT_S) as kv:
                    for name, token in writes:
                        await kv.put(name, pad_token(token))
            assert (await check_convergence(cluster, acknowledged)).divergence == []
            with mock.patch.dict(cluster.network.addresses, {"node-2": other.network.addresses["node-1"]}):
                record.convergence = await check_convergence(cluster, acknowledged)

    asyncio.run(scenario())
    verdict = check_run(record)
    assert verdict.outcome == FAIL
    assert record.convergence.divergence[0].startswith(f"node-1 and node-2 differ in {differs} key")
    assert len(record.convergence.lost) == 1
    assert "'once/1'" in verdict.violations[0]
