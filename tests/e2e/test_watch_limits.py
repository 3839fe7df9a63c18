"""A watch survives a clean restart of its only node, and receives revisions of any size."""

import http.client
import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

import fastkv
from tests.cli.in_process import run
from tests.framework.cluster import Node, eventually, running_cluster

pytestmark = pytest.mark.e2e

VALUE = b'v"' * (2 << 20)
"""It is longer in JSON."""
KEYS = [f"large/{number:02}" for number in range(17)]
"""Their values exceed the history."""


@contextmanager
def http_watch(node: Node, query: str) -> Iterator[http.client.HTTPResponse]:
    with closing(http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=60)) as connection:
        connection.request("GET", f"/watch?{query}", headers={"Accept": "application/x-ndjson"})
        response = connection.getresponse()
        assert response.status == 200
        response.readline()
        yield response


def test_a_quiet_watch_survives_a_restart_after_a_checkpoint(tmp_path: Path) -> None:
    with running_cluster(tmp_path, nodes=1) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        (node,) = cluster
        kv.incr("busy")
        with kv.watch("quiet") as watch, http_watch(node, "key=quiet") as stream:
            revision = kv.put("busy", "again")
            backup = run("snapshot", "save", str(tmp_path / "backup"), "--endpoints", node.endpoint)
            assert backup.exit_code == 0, "a backup starts with a checkpoint"
            assert node.stop() == 0
            assert json.loads(stream.read().splitlines()[-1])["from"] == revision + 1
            node.start()
            eventually(node.listens, within_s=60, what="the restart")
            kv.put("quiet", "now")
            assert [change.value for change in watch.next_page(timeout=60)] == [b"now"]
        with pytest.raises(fastkv.Compacted):
            kv.get("busy", revision=revision - 1)


def test_a_revision_larger_than_every_buffer_is_delivered(tmp_path: Path) -> None:
    extra = f"limits: {{value_bytes: {len(VALUE)}, client_frame_bytes: {2 * len(VALUE)}}}\n"
    with running_cluster(tmp_path, 1, extra=extra) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        (node,) = cluster
        lease = kv.grant(3600)
        before = max(kv.put(key, VALUE, lease=lease) for key in KEYS)
        with kv.watch(prefix="large/", prev=True) as watch, http_watch(node, "prefix=large/&prev=true") as stream:
            kv.revoke(lease)
            assert [change.prev.value == VALUE for change in watch.next_page(timeout=60)] == [True] * len(KEYS)
            lines = [stream.readline()]
            kv.put("large/next", "small")       # the large revision is encoded by now, but most of it is unread
            lines += [stream.readline() for _ in KEYS[1:]]
            assert [json.loads(line)["prev"]["value"] == VALUE.decode() for line in lines] == [True] * len(KEYS)
            assert next(line for line in map(json.loads, stream) if [*line] != ["revision"])["key"] == "large/next"
        with kv.watch(prefix="large/", after=before) as resumed:
            assert [change.key.decode() for change in resumed.next_page(timeout=60)][: len(KEYS)] == KEYS
