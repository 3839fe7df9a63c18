"""`fastkv cluster up` in the foreground and detached."""

import json
import os
import shlex
import signal
import socket
import subprocess
import urllib.request
from pathlib import Path

import pytest
import yaml

from fastkv.cli.local_cluster.processes import ProcessRecord
from fastkv.storage.directory import DataDirectory
from tests.cli.conftest import LIMIT_S, ROOT, Fastkv
from tests.cli.in_process import run
from tests.cli.processes import pids
from tests.framework.cluster import Node, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture
def fastkv(fastkv_cli: Fastkv) -> Fastkv:
    return fastkv_cli


def break_nodes(fastkv: Fastkv, *names: str) -> None:
    """Give nodes the data of another cluster, so that they exit at startup."""
    for name in names:
        DataDirectory.open(fastkv.data / name, cluster="another", node_id=name).close()


def print_as(pid: int, text: str) -> None:
    """Write to a node's output, as a library or the interpreter might."""
    Path(f"/proc/{pid}/fd/2").write_text(text)


# -- the foreground --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.sample
def test_up_prints_addresses_and_examples_and_stops_all_nodes(fastkv: Fastkv, number: signal.Signals) -> None:
    running = fastkv.up()
    running.wait_for("3 nodes of distributed-kv-cluster are up; node-")
    commands = [running.wait_for(f"curl {rest}").partition("| ")[2] for rest in ("http", "-X PUT", "http")]
    for i in range(3):
        assert f"binary protocol localhost:{fastkv.base + i}" in running.text
    assert commands[0].strip() == f"curl http://localhost:{fastkv.base + 5}/cluster/status"
    nodes = pids(running.process.pid)
    assert sorted(nodes) == ["node-1", "node-2", "node-3"]
    running.signal(number)
    assert running.finish() == 0, running.text
    assert running.lines[-1] == "cluster | all nodes stopped"
    assert not any(Path(f"/proc/{pid}").exists() for pid in nodes.values())


def test_every_log_line_names_its_node(fastkv: Fastkv) -> None:
    running = fastkv.up()
    running.wait_for("are up")
    assert running.wait_for("node-2 Follower").startswith("node-2 Follower"), "a line with a name stays as it is"
    print_as(pids(running.process.pid)["node-2"], "a line without a name\n")
    assert running.wait_for("a line without a name") == "node-2 | a line without a name"


def test_a_node_that_exits_is_reported_with_its_restart_command(fastkv: Fastkv) -> None:
    running = fastkv.up()
    running.wait_for("are up")
    victim = pids(running.process.pid)["node-2"]
    os.kill(victim, signal.SIGKILL)
    assert f"node-2 (process {victim}) was killed by SIGKILL" in running.wait_for("Restart it with")
    command = running.wait_for("--node-id node-2 ").partition("| ")[2]
    assert running.process.poll() is None, "the others go on"
    # The very command, from another directory and with an environment that would mislead a node that looked at it.
    environ = {**os.environ, "PYTHONPATH": str(ROOT), "RAFT_NODE_ID": "node-9", "KV_DATA_DIR": "/nowhere"}
    again = subprocess.Popen(shlex.split(command), cwd="/", env=environ)
    try:
        own = ("--endpoints", f"localhost:{fastkv.base + 1}", "--timeout", "50")
        assert run("get", "k", *own).exit_code == 3
    finally:
        again.kill()
        again.communicate()
    running.signal(signal.SIGINT)
    assert running.finish() == 0, "what ended before the stop is no failure of the stop"


def test_two_of_three_are_enough_to_start(fastkv: Fastkv) -> None:
    break_nodes(fastkv, "node-3")
    running = fastkv.up()
    running.wait_for(" is the leader")
    assert "exited with status 1" in running.wait_for("node-3 (process")
    running.signal(signal.SIGINT)
    assert running.finish() == 0


def test_too_few_nodes_abort_the_start_immediately(fastkv: Fastkv) -> None:
    break_nodes(fastkv, "node-2", "node-3")
    running = fastkv.up()
    assert running.finish() == 1
    assert "too few nodes are left for a majority" in running.text
    assert "stopping node-1" in running.text


def test_no_leader_in_time_stops_the_nodes_and_is_exit_status_4(fastkv: Fastkv) -> None:
    running = fastkv.up("--wait", "0.1")
    assert running.finish() == 4
    assert "no leader within 0.1 s" in running.text
    assert running.lines[-1] == "cluster | all nodes stopped"


def test_a_second_interrupt_does_not_wait(fastkv: Fastkv) -> None:
    running = fastkv.up()
    running.wait_for("are up")
    os.kill(pids(running.process.pid)["node-2"], signal.SIGSTOP)
    running.signal(signal.SIGINT)
    running.wait_for("stopping node-1, node-2, node-3")
    running.signal(signal.SIGINT)
    assert running.finish() == 1
    assert "node-2 did not stop in time; killing it" in running.text


def test_a_closed_output_pipe_stops_the_nodes(fastkv: Fastkv) -> None:
    process = fastkv.open("cluster", "up", *fastkv.ports, "--data-dir", str(fastkv.data))
    assert process.stdout is not None
    while "are up" not in process.stdout.readline():
        assert process.poll() is None
    nodes = pids(process.pid)
    assert len(nodes) == 3
    process.stdout.close()
    os.kill(nodes["node-2"], signal.SIGKILL)  # something to say, which shows that there is nobody to say it to
    process.wait(LIMIT_S)
    assert not any(Path(f"/proc/{pid}").exists() for pid in nodes.values())


def test_unread_output_blocks_neither_the_nodes_nor_the_stop(fastkv: Fastkv) -> None:
    process = fastkv.open("cluster", "up", *fastkv.ports, "--data-dir", str(fastkv.data))
    eventually(Node("node-2", None, fastkv.base + 6, 0, fastkv.data).status, within_s=LIMIT_S, what="node-2 to serve")
    process.send_signal(signal.SIGINT)
    assert process.wait(LIMIT_S) == 0
    assert process.stdout is not None
    assert process.stdout.read(10) != ""


def test_a_port_in_use_is_named_before_anything_is_started(fastkv: Fastkv) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", fastkv.base + 1))
        taken.listen()
        running = fastkv.up()
        assert running.finish() == 1
    assert f"127.0.0.1:{fastkv.base + 1} (binary protocol of node-2): already in use" in running.text
    assert not (fastkv.data / "node-1").exists()


def test_per_node_variables_are_not_passed_to_all_nodes(fastkv: Fastkv) -> None:
    running = fastkv.up(RAFT_NODE_ID="node-3", KV_HTTP_PORT="1", KV_RAFT_PORT="1", KV_HOST="127.1.2.3")
    running.wait_for(" is the leader")
    running.signal(signal.SIGINT)
    assert running.finish() == 0


# -- detached --------------------------------------------------------------------------------------------------------


def test_detach_returns_with_a_leader_and_stop_ends_it(fastkv: Fastkv) -> None:
    running = fastkv.up("--detach")
    assert running.finish() == 0, running.text
    assert " is the leader" in running.text
    record = json.loads((fastkv.data / "cluster.json").read_text())["nodes"]
    assert sorted(record) == ["node-1", "node-2", "node-3"]
    with urllib.request.urlopen(f"http://127.0.0.1:{fastkv.base + 6}/cluster/status", timeout=LIMIT_S) as answer:
        assert json.load(answer)["local_node_id"] == "node-2"
    for name, node in record.items():
        assert os.getsid(node["process"]["pid"]) == node["process"]["pid"], "a session of its own"
        assert f"{name} Follower" in (fastkv.data / f"{name}.log").read_text()

    status, text = fastkv.run("cluster", "stop", "--data-dir", str(fastkv.data))
    assert (status, text.splitlines()) == (0, [f"cluster | node-{i}: stopped" for i in (1, 2, 3)])
    assert not any(ProcessRecord(**node["process"]).running for node in record.values())
    status, text = fastkv.run("cluster", "stop", "--data-dir", str(fastkv.data))
    assert status == 0
    assert "nothing to stop" in text


def test_stop_finds_a_node_that_was_started_again_by_hand(fastkv: Fastkv) -> None:
    """The process that holds LOCK is the node; one that is merely named there, as after a crash, is somebody else."""
    assert fastkv.up("--detach").finish() == 0
    record = json.loads((fastkv.data / "cluster.json").read_text())["nodes"]
    os.kill(record["node-2"]["process"]["pid"], signal.SIGKILL)
    lock, stale = fastkv.data / "node-2/LOCK", fastkv.data / "node-3/LOCK"
    with lock.open("w") as held, subprocess.Popen(["sleep", "60"], stdin=held) as by_hand:
        with subprocess.Popen(["sleep", "60"]) as stranger:
            lock.write_text(f"{by_hand.pid}\n")
            stale.write_text(f"{stranger.pid}\n")
            status, text = fastkv.run("cluster", "stop", "--data-dir", str(fastkv.data))
            assert (status, text.splitlines()) == (0, [f"cluster | node-{i}: stopped" for i in (1, 2, 3)])
            assert stranger.poll() is None
            stranger.kill()
        assert by_hand.wait(LIMIT_S) == -signal.SIGTERM


def test_another_cluster_is_reported_and_left_alone(fastkv: Fastkv) -> None:
    lock = fastkv.data / "node-1/LOCK"
    lock.parent.mkdir(parents=True)
    with lock.open("w") as held, subprocess.Popen(["sleep", "60"], stdin=held) as node:
        lock.write_text(f"{node.pid}\n")
        status, text = fastkv.run("cluster", "stop", "--data-dir", str(fastkv.data))
        assert (status, f"left running: node-1 (process {node.pid})" in text) == (1, True), text
        running = fastkv.up("--clean")
        assert (running.finish(), f"already running: node-1 (process {node.pid})" in running.text) == (1, True)
        assert node.poll() is None
        assert lock.exists()
        node.kill()


def test_there_is_no_cluster_within_a_node_s_directory(fastkv: Fastkv) -> None:
    node = fastkv.data / "node-1"
    DataDirectory.open(node, cluster="fastkv", node_id="node-1").close()
    before = sorted(node.iterdir())
    status, text = fastkv.run("cluster", "up", "--detach", "--data-dir", str(node))
    assert (status, f"to use it, set the data directory to {fastkv.data}" in text) == (1, True), text
    assert sorted(node.iterdir()) == before


def test_a_running_detached_cluster_is_not_started_again(fastkv: Fastkv) -> None:
    assert fastkv.up("--detach").finish() == 0
    for again in (fastkv.up("--detach"), fastkv.up("--clean")):
        assert again.finish() == 1
        assert "is already running: node-1 (process" in again.text
    assert (fastkv.data / "node-1").exists(), "--clean must not touch the data of running nodes"


def test_detached_nodes_that_exit_at_startup_fail_and_leave_nothing(fastkv: Fastkv) -> None:
    break_nodes(fastkv, "node-1", "node-3")
    running = fastkv.up("--detach")
    assert running.finish() == 1
    assert "node-1, node-3 exited during startup; see" in running.text
    assert str(fastkv.data / "node-3.log") in running.text
    assert not (fastkv.data / "cluster.json").exists()


def test_detached_without_a_leader_is_exit_status_4_and_leaves_nothing(fastkv: Fastkv) -> None:
    running = fastkv.up("--detach", "--wait", "0.1")
    assert running.finish() == 4
    assert "no leader within 0.1 s" in running.text
    assert not (fastkv.data / "cluster.json").exists()


def test_stop_never_touches_a_process_that_is_not_the_recorded_one(fastkv: Fastkv) -> None:
    stranger = subprocess.Popen(["sleep", "60"])
    try:
        true = ProcessRecord.of(stranger.pid)
        assert true.running
        for false in ({"started": true.started - 1}, {"boot": "another boot"}):
            process = {"pid": true.pid, "started": true.started, "boot": true.boot, **false}
            fastkv.data.mkdir(exist_ok=True)
            node = {"process": process, "raft": "localhost:1", "http": "localhost:2"}
            (fastkv.data / "cluster.json").write_text(json.dumps({"nodes": {"node-1": node}}))
            status, text = fastkv.run("cluster", "stop", "--data-dir", str(fastkv.data))
            assert (status, text) == (0, "cluster | node-1: not running")
            assert stranger.poll() is None
    finally:
        stranger.kill()
        stranger.wait()


@pytest.mark.parametrize("content", ["", "[]", "{}", '{"nodes": {"node-1": {}}}', '{"nodes": {"a": {"process": 1}}}'])
def test_an_unreadable_record_is_reported(fastkv: Fastkv, content: str) -> None:
    fastkv.data.mkdir()
    record = fastkv.data / "cluster.json"
    record.write_text(content)
    status, text = fastkv.run("cluster", "stop", "--data-dir", str(fastkv.data))
    assert status == 1
    assert f"{record} cannot be read" in text
    assert "Traceback" not in text
    record.unlink()


# -- the data directory ----------------------------------------------------------------------------------------------


def test_clean_removes_nodes_data_and_nothing_else(fastkv: Fastkv) -> None:
    fastkv.data.mkdir()
    for name in ("node-1", "node-7"):
        (fastkv.data / name / "wal").mkdir(parents=True)
        (fastkv.data / name / "old").touch()
    (fastkv.data / "mine").mkdir()
    (fastkv.data / "mine" / "thesis.tex").touch()
    (fastkv.data / "notes.txt").touch()
    (fastkv.data / "members").write_text("node-1\nnode-7\n")
    running = fastkv.up("--clean", "--detach")
    assert running.finish() == 0, running.text
    assert not (fastkv.data / "node-7").exists()
    assert not (fastkv.data / "node-1" / "old").exists()
    assert (fastkv.data / "mine" / "thesis.tex").exists()
    assert (fastkv.data / "notes.txt").exists()


def test_old_data_of_other_members_is_refused(fastkv: Fastkv) -> None:
    assert fastkv.up("--nodes", "2", "--detach").finish() == 0
    fastkv.run("cluster", "stop", "--data-dir", str(fastkv.data))
    running = fastkv.up("--nodes", "3")
    assert running.finish() == 1
    assert "has the data of a cluster of node-1, node-2, not of node-1, node-2, node-3" in running.text
    assert fastkv.up("--nodes", "3", "--clean", "--detach").finish() == 0


def test_the_configuration_beside_the_data_keeps_the_rest_of_the_given_one(fastkv: Fastkv) -> None:
    given = fastkv.directory / "given.yaml"
    given.write_text(
        'cluster:\n  name: 0123\n  nodes: {a: "localhost:9001", b: "localhost:9002"}\n'
        "limits:\n  value_bytes: 4KiB\n"
    )
    assert fastkv.up("--config", str(given), "--detach").finish() == 0
    written = yaml.safe_load((fastkv.data / "cluster.yaml").read_text())
    assert written["limits"] == {"value_bytes": 4096}
    assert written["cluster"]["name"] == "0123"
    assert written["cluster"]["nodes"] == {
        f"node-{i + 1}": {"raft": f"localhost:{fastkv.base + i}", "http": f"localhost:{fastkv.base + 5 + i}"}
        for i in range(2)
    }


def test_nodes_that_require_authentication_are_not_started(fastkv: Fastkv, tmp_path: Path) -> None:
    given = tmp_path / "closed.yaml"
    given.write_text('cluster: {nodes: {node-1: "localhost:9001"}}\nauth: {enabled: true}\n')
    status, text = fastkv.run("cluster", "up", "--config", str(given), "--detach")
    assert status == 1
    assert "fastkv serve --config" in text
