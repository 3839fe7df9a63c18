"""The npm package `eventsource` misses no change across a restart and a time without a leader."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import IO, Any

import pytest

import fastkv
from tests.framework.cluster import FAST_ELECTIONS, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.needs("npm")]


def next_event(output: IO[bytes], wanted: str) -> dict[str, Any]:
    """Return the next event of the wanted type. Fail if the EventSource gives up first."""
    for line in output:
        event: dict[str, Any] = json.loads(line)
        assert event["type"] != "closed", "the EventSource stopped reconnecting"
        if event["type"] == wanted:
            return event
    raise AssertionError("the watcher exited")


@pytest.mark.long
@pytest.mark.sample
def test_a_watcher_without_events_resumes_after_an_outage(tmp_path: Path) -> None:
    shutil.copy(Path(__file__).with_name("event_source.mjs"), tmp_path)
    install = ["npm", "install", "--prefix", ".", "--no-fund", "--no-audit", "--silent", "eventsource@5"]
    subprocess.run(install, cwd=tmp_path, check=True, timeout=280)
    with running_cluster(tmp_path, extra=FAST_ELECTIONS + "limits:\n  leader_wait_ms: 500\n") as cluster:
        watched, *others = cluster
        command = ["node", "event_source.mjs", f"http://127.0.0.1:{watched.http_port}/watch?prefix=flags/"]
        with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as watcher:
            try:
                assert watcher.stdout is not None
                next_event(watcher.stdout, "open")
                watched.kill()      # without an `end` event, which would carry a position
                with fastkv.connect([node.endpoint for node in others], timeout=60) as kv:
                    kv.put("flags/missed", "1")
                    for node in others:
                        node.kill()
                    watched.start()
                    assert next_event(watcher.stdout, "end")["code"] in ("NO_LEADER", "TIMEOUT")
                    for node in others:
                        node.start()
                    cluster.leader()
                    assert next_event(watcher.stdout, "message")["key"] == "flags/missed"
                    kv.put("flags/later", "2")
                assert next_event(watcher.stdout, "message")["key"] == "flags/later"
            finally:
                watcher.kill()
