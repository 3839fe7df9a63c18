"""Lists, hashes, sets, sorted sets and streams in `fastkv export` and `fastkv import`."""

import json
import os
import ssl
from base64 import b64encode
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import fastkv
from fastkv.config import Limits
from fastkv.import_export import bulk_load
from fastkv.import_export.collections import collection_export
from fastkv.import_export.collections.collection_reader import CollectionReader
from fastkv.import_export.collections.elements import CHUNK_ROWS, Elements
from fastkv.import_export.records import Entry
from fastkv.import_export.redis.resp_client import Connection, Interrupted, RespClient
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.api.redis.real_redis import both_installed, redis_7_0
from tests.cli.import_export.command import run
from tests.e2e.redis_collections import contents, fill, raw_redis
from tests.framework.cluster import Cluster, Node, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("cli-collections")]

ALL_NEW = "19 new, 0 replaced, 0 unchanged, 0 refused\n"
NUMBERS = [b"%d" % number for number in range(1200)]


def line(key: str, kind: str, elements: list[Any], **more: Any) -> str:
    return json.dumps({"key": key, "type": kind, "elements": elements, **more}) + "\n"


LONG_LIST = line("jobs", "list", [number.decode() for number in NUMBERS])


def test_an_export_is_imported_whole_and_only_once(node: Node, call: Any) -> None:
    fill(call)
    expected = contents(call)
    call("MOVE", "set/small", 1)
    exported = run(node, "export")
    assert (exported.exit_code, exported.stderr) == (0, "")
    assert max(map(len, exported.stdout.splitlines())) < 50_000
    call("FLUSHALL")
    assert run(node, "import", "-", "--dry-run", stdin=exported.stdout).stdout.startswith("19 new")
    assert run(node, "import", "-", stdin=exported.stdout).stdout == ALL_NEW
    call("RPUSH", "list/large", "more")
    call("SET", "hash/large", "a string")
    call("EXPIRE", "stream/empty", 1000)
    result = run(node, "import", "-", "--replace", stdin=exported.stdout)
    assert result.stdout == "0 new, 3 replaced, 16 unchanged, 0 refused\n"
    with raw_redis(node, db=1) as other:
        assert other("MOVE", "set/small", 0) == 1
    assert contents(call) == expected


@both_installed
@pytest.mark.parametrize("source", ["unix://{}/redis.sock", "{}/dump.rdb"])
def test_collections_are_imported_from_redis(node: Node, call: Any, tmp_path: Path, source: str) -> None:
    with closing(redis_7_0(tmp_path)), raw_redis(f"unix://{tmp_path}/redis.sock") as real:
        real("CONFIG", "SET", "list-compress-depth", 1, "list-max-listpack-size", 100)
        fill(real)
        real("SAVE")
        assert run(node, "import", source.format(tmp_path)).stdout == ALL_NEW
        assert contents(call) == contents(real)
        first = ("XINFO", "STREAM", "stream/trimmed", "FULL")
        assert call(*first)[-1][0][11] == real(*first)[-1][0][11], "pending entries keep their delivery time"
        assert run(node, "import", source.format(tmp_path)).stdout == "0 new, 0 replaced, 19 unchanged, 0 refused\n"


def test_csv_names_the_collections_that_it_cannot_hold(node: Node, call: Any) -> None:
    call("RPUSH", "jobs", "a")
    call("SET", "k", "v")
    result = run(node, "export", "--format", "csv", "--raw")
    assert (result.exit_code, result.stdout) == (1, "key,value\nk,v\n")
    assert "the list 'jobs': CSV cannot hold collections" in result.stderr


@pytest.mark.parametrize("page_sizes", [(1000, 10_000), (1000, 1000)])
def test_a_changing_collection_is_never_a_mix_of_states(
    node: Node, call: Any, monkeypatch: pytest.MonkeyPatch, page_sizes: tuple[int, int]
) -> None:
    call("RPUSH", "jobs", *NUMBERS)
    original = Connection.call

    def pop_first(self: Connection, *command: Any) -> Any:
        if command[0] == "LRANGE":
            call("LPOP", "jobs")
        return original(self, *command)

    monkeypatch.setattr(Connection, "call", pop_first)
    monkeypatch.setattr(collection_export, "PAGE_SIZES", page_sizes)
    result = run(node, "export")
    exported = [each.encode() for text in result.stdout.splitlines() for each in json.loads(text)["elements"]]
    if page_sizes[1] > len(NUMBERS):
        assert (result.exit_code, exported) == (1, NUMBERS[3:])
        assert "'jobs' changed, and is exported in a later state" in result.stderr
    else:
        assert (result.exit_code, exported, "changed during every attempt" in result.stderr) == (1, [], True)


@pytest.mark.parametrize(("change", "status"), [("XGROUP SETID s g 0", 0), ("XADD s * f v", 1)])
def test_a_stream_is_exported_if_only_its_revision_changes(
    node: Node, call: Any, monkeypatch: pytest.MonkeyPatch, change: str, status: int
) -> None:
    for command in ["XADD s * f v"] * 5 + ["XGROUP CREATE s g 0"]:
        call(*command.split())
    original = Connection.call

    def change_first(self: Connection, *command: Any) -> Any:
        call(*change.split())
        return original(self, *command)

    monkeypatch.setattr(Connection, "call", change_first)
    monkeypatch.setattr(collection_export, "PAGE_SIZES", (3, 4))
    result = run(node, "export", "--allow-partial")
    assert ("not exported" in result.stderr, result.stdout.count('"entry"')) == (status, 0 if status else 5)


@pytest.mark.parametrize("lost", [2, 4], ids=["a chunk", "the rename"])
def test_a_lost_reply_duplicates_nothing(node: Node, call: Any, monkeypatch: pytest.MonkeyPatch, lost: int) -> None:
    call("RPUSH", "jobs", "old")
    original, seen = Connection.transaction, []

    def lose_one(self: Connection, commands: Any) -> Any:
        replies = original(self, commands)
        seen.append(call("LLEN", "jobs"))
        if len(seen) == lost:
            raise Interrupted("reset")
        return replies

    monkeypatch.setattr(Connection, "transaction", lose_one)
    assert run(node, "import", "-", "--replace", stdin=LONG_LIST).exit_code == 0
    assert set(seen) == {1, len(NUMBERS)}
    assert contents(call) == {b"jobs": (b"list", NUMBERS, 0)}


@pytest.mark.long
def test_an_invalid_or_incomplete_collection_writes_nothing(node: Node, call: Any) -> None:
    parts = [line("parts", "list", ["a"], part=number, more=number < 3) for number in (1, 2, 3)]
    assert "the file is truncated" in run(node, "import", "-", stdin=parts[0] + parts[1]).stderr
    causes = {
        parts[0] + parts[2]: "part 2 of the list is missing",
        parts[1] + parts[2]: "part 1 of the list is missing",
        line("z", "zset", [["a", "nan"]]): "element 1 is invalid for a zset",
        line("z", "zset", [["a", "0e5"], ["b", "1e-400"]]): "element 2 is invalid for a zset",
        line("h", "hash", ["a"]): "element 1 is invalid for a hash",
        line("s", "stream", [["entry", "2-0", "f", "v"], ["entry", "1-0", "f", "v"]]): "equal or smaller",
        line("big", "list", ["a"] * 600 + ["x" * (Limits().value_bytes + 1)]): "limits.value_bytes",
    }
    for text, cause in causes.items():
        result = run(node, "import", "-", stdin=text)
        assert result.stdout == "0 new, 0 replaced, 0 unchanged, 1 refused\n"
        assert cause in result.stderr
    assert call("KEYS", "*") == []


def test_many_large_collections_keep_few_files_open() -> None:
    rows = [(number,) for number in NUMBERS[: CHUNK_ROWS + 1]]
    entries = (Entry(0, key, b"", None, None, False, (), 0, "set", Elements(rows)) for key in NUMBERS[:200])
    before = len(os.listdir("/proc/self/fd"))
    counts = [len(os.listdir("/proc/self/fd")) for _ in bulk_load._batches(entries, bulk_load.ImportSummary())]
    assert max(counts) - before < 100


def test_a_stream_without_a_highest_deleted_id_is_imported_once(node: Node, call: Any) -> None:
    group = [["group", "g", "2-0", "-1"], ["consumer", "g", "c"], ["pending", "g", "c", "2-0", "1", "1"]]
    text = line("s", "stream", [["entry", "1-0", "f", "v"], ["state", "2-0", "2", "0-0"], *group])
    assert run(node, "import", "-", stdin=text).stdout.startswith("1 new")
    assert run(node, "import", "-", stdin=text).stdout == "0 new, 0 replaced, 1 unchanged, 0 refused\n"


def test_a_consumer_group_that_changes_between_pages_is_not_returned(call: Any) -> None:
    for _ in range(5):
        call("XADD", "s", "*", "f", "v")
    call("XGROUP", "CREATE", "s", "g", 0)
    call("XREADGROUP", "GROUP", "g", "c", "COUNT", 3, "STREAMS", "s", ">")

    def consume_first(*command: Any) -> Any:
        if command[0] == "XPENDING":
            call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
        return call(*command)

    assert CollectionReader(consume_first, b"s", 2).read("stream") is None
    assert sum(row[0] == b"pending" for row in CollectionReader(call, b"s", 2).read("stream")) == 5


@pytest.mark.long
def test_transfers_adapt_to_a_rate_limit(tmp_path: Path) -> None:
    entries = [["entry", f"{number}-0", "f", "v"] for number in range(1, 701)]
    with running_cluster(tmp_path, 1, extra="limits: {address_requests_per_s: 300}\n") as cluster:
        node = cluster.leader()
        result = run(node, "import", "-", stdin=line("s", "stream", entries))
        assert result.stdout == "1 new, 0 replaced, 0 unchanged, 0 refused\n", result.stderr
        exported = [row for text in run(node, "export").stdout.splitlines() for row in json.loads(text)["elements"]]
        assert exported[:-1] == entries


@pytest.mark.long
def test_transfers_never_use_stale_reads(tmp_path: Path) -> None:
    with running_cluster(tmp_path, extra="server: {redis_reads: stale}\n") as cluster:
        follower = cluster.followers()[0]
        with RespClient(follower.endpoint, 60) as client:
            connection = client.run(0, lambda opened: opened)
            for other in cluster:
                if other is not follower:
                    other.kill()
            with pytest.raises(Interrupted):
                connection.call("LLEN", "jobs")


def test_a_leased_key_is_not_replaced(node: Node, call: Any) -> None:
    with fastkv.connect(node.endpoint, timeout=60) as kv:
        kv.put("jobs", "held", lease=kv.grant(1000))
    assert "attached to a lease" in run(node, "import", "-", stdin=LONG_LIST).stderr
    assert call("GET", "jobs") == b"held"


@pytest.mark.long
def test_a_user_of_one_prefix_transfers_collections_over_tls(tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    CertificateAuthority.create(certs, "tests", days=1).node(f"test-{tmp_path.name}", WILDCARD_NODE, [], days=1)
    tls = f'tls: {{ca: "{certs}/ca.crt", cert: "{certs}/nodes.crt", key: "{certs}/nodes.key"}}\n'
    with Cluster(tmp_path, 1, extra=tls) as cluster:
        (node,) = cluster
        node.tls = ssl.create_default_context(cafile=certs / "ca.crt")
        cluster.start()
        with fastkv.connect(node.endpoint, tls=certs / "ca.crt", timeout=60) as kv:
            kv.admin({"do": "rules", "set": "user", "name": "root", "roles": ["admin"], "password": "root password"})
            kv.admin({"do": "rules", "set": "role", "name": "queue", "read": ["job*", "r*"], "write": ["job*"]})
            kv.admin({"do": "rules", "set": "user", "name": "worker", "roles": ["queue"], "password": "with: a colon"})
        assert node.stop() == 0
        cluster.configure(auth={"enabled": True})
        node.headers["Authorization"] = "Basic " + b64encode(b"root:root password").decode()
        cluster.start()
        ca, user = ("--ca", certs / "ca.crt"), {"FASTKV_USER": "worker", "FASTKV_PASSWORD": "with: a colon"}
        result = run(node, "import", "-", *ca, stdin=LONG_LIST + line("read-only", "set", ["a"]), **user)
        assert result.stdout == "1 new, 0 replaced, 0 unchanged, 1 refused\n", result.stderr
        lines = run(node, "export", "job", "--db", "0", *ca, **user).stdout.splitlines()
        assert [each.encode() for text in lines for each in json.loads(text)["elements"]] == NUMBERS


@pytest.mark.long
def test_an_import_survives_the_loss_of_its_only_endpoint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with running_cluster(tmp_path) as cluster:
        leader, original = cluster.leader(), Connection.transaction

        def kill_after(self: Connection, commands: Any) -> Any:
            replies = original(self, commands)
            if leader.running:
                leader.kill()
            return replies

        monkeypatch.setattr(Connection, "transaction", kill_after)
        result = run(leader, "import", "-", stdin=LONG_LIST)
        assert result.exit_code == 0, result.stderr
        with raw_redis(next(node for node in cluster if node.running)) as call:
            assert contents(call) == {b"jobs": (b"list", NUMBERS, 0)}
