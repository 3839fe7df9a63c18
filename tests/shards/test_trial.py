"""The report before the first split."""

import hashlib
import os
import re
import socket
import subprocess
import sys

import pytest

from fastkv.chaos.local.ports import HOST
from fastkv.server.connections.trial_recorder import TRIAL_FILE
from fastkv.service.shards.trial import Finding
from tests.framework.clients import TIMEOUT_S, binary_client, cli_environment, raw_client, redis_client, subscribed
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, states

pytestmark = pytest.mark.e2e

ROW = re.compile(r"^  (.+) \((\d+)\): .+\n    example: (.+)$", re.MULTILINE)
CROSSING = "redis.call('keys', '*') redis.call('get', '{a}') redis.call('get', '{b}')"


def report(deployment):
    """Begin and cancel a split. Return the text of the report, and the count and the example of each finding."""
    result = deployment.attempt("shard", "split", "begin", "--yes")
    assert result.exit_code == 0, result.output
    deployment.run("shard", "split", "cancel")
    by_text = {finding.what: finding for finding in Finding}
    return result.stderr, {by_text[what]: (int(count), example) for what, count, example in ROW.findall(result.stderr)}


def counts(findings):
    return {finding: count for finding, (count, _) in findings.items()}


def watch_and_write(client, watched, written):
    with client.pipeline() as transaction:
        transaction.watch(watched)
        transaction.multi()
        assert transaction.set(written, "v").execute() == [True]


def test_every_api_on_every_node_is_reported_also_after_a_restart(deployment):
    (cluster,) = deployment.start(a=3)
    first, second, third = cluster
    with deployment.client() as kv, deployment.redis() as client, kv.watch(prefix=HIGH):
        revision = kv.put("user:1", "Ada")
        client.set("user:2", "Bob")
        assert not list(kv.scan(HIGH, revision=revision))
        assert len(list(kv.scan("user:"))) == first.request("GET", "/kv?prefix=user:")[1]["count"] == 2
        kv.delete_prefix("session:")
    with redis_client(third) as client, subscribed(redis_client(third), "__keyspace@*", kind="psubscribe"):
        client.scan(), client.keys(), client.dbsize(), client.script_load("return 1"), client.publish("news", "")
        client.eval("redis.call('get', KEYS[1]) redis.call('get', '{b}2')", 1, "{b}1")
        watch_and_write(client, f"{LOW}version", f"{LOW}data")
    text, findings = report(deployment)
    assert (findings, "No request since" in text, "warning" in text) == ({}, True, False)

    second.request("GET", f"/kv?revision={revision}")
    with socket.create_connection((HOST, third.http_port), TIMEOUT_S) as watching:
        watching.sendall(b"GET /watch?prefix=flags/ HTTP/1.1\r\nHost: [::1]\r\n\r\n")
        assert b" 200 " in watching.recv(100)
    with binary_client(third) as kv, kv.watch(prefix="flags/"):
        assert len(list(kv.scan("user:", revision=revision))) == 1
    raw_client(third).close()
    with redis_client(third) as client:
        client.eval(CROSSING, 0)
        watch_and_write(client, HIGH, LOW)
        client.pipeline().keys().execute()
        client.pipeline().flushdb().set(LOW, "v").execute()

    expected = dict.fromkeys(Finding, 1) | {Finding.WATCH: 2, Finding.SCAN_AT_REVISION: 2, Finding.REDIS_ALL_KEYS: 3}
    text, findings = report(deployment)
    assert counts(findings) == expected
    assert re.fullmatch(r"prefix 'flags/' from 127.0.0.1:\d+, on node-3", findings[Finding.WATCH][1])
    assert re.fullmatch(r"WATCH '{a}' from 127.0.0.1:\d+, on node-3", findings[Finding.REDIS_WATCH][1])
    assert findings[Finding.REDIS_SCRIPT][1].startswith(f"script {hashlib.sha1(CROSSING.encode()).hexdigest()}, on ")

    third.stop()
    cluster.leader()
    text, findings = report(deployment)
    assert ("the requests to node-3 are unknown" in text, Finding.WATCH in findings) == (True, False)
    third.start()
    cluster.wait_until_ready()
    eventually(lambda: counts(report(deployment)[1]) == expected)


@pytest.mark.long
def test_the_record_starts_with_open_clients_survives_a_kill_and_ends_with_undo(deployment):
    (node,) = cluster = deployment.add("a")
    cluster.start()
    with binary_client(node) as kv, kv.watch(prefix="flags/"):
        deployment.run("shard", "init", node.endpoint)
        kinds = {Finding.WATCH, Finding.PINNED_CLIENT}
        file = node.data_path / TRIAL_FILE
        eventually(lambda: all(kind.name in file.read_text() for kind in kinds), ignoring=FileNotFoundError)
    node.kill()
    cluster.start()
    assert report(deployment)[1].keys() == kinds

    deployment.run("shard", "init", "--undo", node.endpoint)
    deployment.run("shard", "init", node.endpoint)
    assert report(deployment)[1] == {}

    node.stop()
    file.write_text("{")
    cluster.start()
    assert (report(deployment)[1], f"{TRIAL_FILE} is ignored" in node.log_text()) == ({}, True)


def test_only_the_first_split_must_be_confirmed(deployment):
    (source,), standby = deployment.start(a=1), deployment.add("d")

    def on_terminal(answer, *arguments):
        person, terminal = os.openpty()
        os.write(person, answer)
        command = [sys.executable, "-m", "fastkv", "shard", "split", *map(str, arguments)]
        environment = os.environ | cli_environment(source.leader())
        try:
            done = subprocess.run(
                command, stdin=terminal, env=environment, capture_output=True, text=True, timeout=120, check=False
            )
        finally:
            os.close(person)
            os.close(terminal)
        return done.returncode, "Split shard a?" in done.stderr, states(source.leader())["a"]

    for arguments in ["begin"], ["run", "--config", standby.config]:
        result = deployment.attempt("shard", "split", *arguments)
        assert (result.exit_code, "pass --yes" in result.stderr, states(source.leader())["a"]) == (2, True, "serving")
    assert on_terminal(b"n\n", "run", "--config", standby.config) == (1, True, "serving")
    assert on_terminal(b"n\n", "begin", "--yes") == (0, False, "splitting")
    deployment.run("shard", "split", "cancel")
    assert on_terminal(b"y\n", "begin") == (0, True, "splitting")
    deployment.wait_until_serving(source, deployment.split(source, standby))
    assert on_terminal(b"n\n", "begin") == (0, False, "splitting")
