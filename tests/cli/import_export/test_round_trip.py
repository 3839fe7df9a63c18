"""`fastkv export` and `fastkv import` with a node: what goes in comes out, and what was done is told."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from fastkv.cli.output import as_fields
from fastkv.client import Client, connect
from tests.cli.import_export.command import fastkv
from tests.framework.cluster import Node, eventually, running_cluster

pytestmark = pytest.mark.e2e

BINARY = bytes(range(256))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    limits = "limits: {value_bytes: 70000}\n"
    with running_cluster(tmp_path_factory.mktemp("node"), 1, extra=limits) as cluster:
        yield next(iter(cluster))


@pytest.fixture
def kv(node: Node) -> Iterator[Client]:
    with connect(node.endpoint) as client:
        yield client


@pytest.mark.parametrize("kind", ["json", "csv"])
@pytest.mark.long
@pytest.mark.sample
def test_export_and_import_round_trip_every_byte(node: Node, kv: Client, tmp_path: Path, kind: str) -> None:
    stored = {b"all/" + BINARY: BINARY, b"all/text": "Zürich\r\n".encode(), b"all/empty": b""}
    for number in range(1500):
        stored[b"all/%d" % number] = b"%d" % number
    file = tmp_path / "all"
    file.write_text("of before")
    assert fastkv(node, "import", "-", stdin=_lines(stored))[0] == 0
    assert fastkv(node, "export", "all/", file, "--format", kind) == (0, b"1,503 keys\n", "")
    assert [path.name for path in tmp_path.iterdir()] == ["all"]
    for key in stored:
        if not key[-1:].isdigit():
            kv.delete(key)
    assert fastkv(node, "import", file)[:2] == (0, b"3 new, 0 replaced, 1,500 unchanged, 0 refused\n")
    assert {item.key: item.value for item in kv.scan("all/")} == stored


def _lines(stored: dict[bytes, bytes]) -> bytes:
    return "\n".join(json.dumps(as_fields("key", k) | as_fields("value", v)) for k, v in stored.items()).encode()


def test_each_outcome_is_reported_and_a_dry_run_writes_nothing(node: Node, kv: Client) -> None:
    kv.put("told/old", "1")
    kv.put("told/same", "1")
    large = b"x" * 70_001
    too_long = b"k" * 65_001
    content = b"told/old,2\ntold/same,1\ntold/new,1\n" + too_long + b",1\nno value\ntold/old,3\ntold/large," + large
    status, out, _ = fastkv(node, "import", "-", "--dry-run", "--json", stdin=content)
    told = json.loads(out)
    assert (status, told["dry_run"], told["unchanged"]) == (1, True, 1)
    assert [item.value for item in kv.scan("told/")] == [b"1", b"1"]

    status, out, errors = fastkv(node, "import", "-", "--replace", stdin=content)
    assert (status, out) == (1, b"1 new, 1 replaced, 1 unchanged, 3 refused, 1 skipped\n")
    causes = errors.splitlines()[1:]
    assert ["line 4:" in causes[1], "at most 65000 bytes" in causes[1]] == [True, True], causes
    assert causes[0] == "line 5: 1 columns, not 2"
    assert causes[2].startswith("line 7: 'told/large': ")
    assert {item.key: item.value for item in kv.scan("told/")} == {
        b"told/new": b"1", b"told/old": b"3", b"told/same": b"1",
    }  # fmt: skip


@pytest.mark.parametrize(
    "content",
    [b'key,value\nbroken/a,1\nbroken/b,"2\n', b'{"key":"broken/a","value":"1"}\n\n{"key":"broken/b","value":"'],
)
def test_a_truncated_file_changes_nothing(node: Node, kv: Client, content: bytes) -> None:
    status, out, errors = fastkv(node, "import", "-", stdin=content)
    assert (status, out) == (1, b"")
    assert errors.startswith("error: line 3: ")
    assert not list(kv.scan("broken/"))


@pytest.mark.long
def test_an_interrupted_import_explains_how_to_resume(node: Node, tmp_path: Path) -> None:
    file = tmp_path / "far.csv"
    file.write_text("key,value\n" + "".join(f"far/{number},{number}\n" for number in range(100_000)))
    command = [sys.executable, "-m", "fastkv", "import", str(file), "--endpoints", node.endpoint]
    # A shell's background jobs ignore the signal.
    with subprocess.Popen(["env", "--default-signal=INT", *command], stderr=subprocess.PIPE, text=True) as running:
        eventually(lambda: node.get("far/2000")[0] == 200, within_s=60, what="a part of it is stored")
        running.send_signal(signal.SIGINT)
        _, errors = running.communicate(timeout=60)
    assert running.returncode == 1
    assert "of 100,000 entries; rerun the command to resume" in errors


def test_an_empty_export_is_reported(node: Node) -> None:
    status, out, errors = fastkv(node, "export", "none/")
    assert (status, out, errors) == (0, b"", "no keys found with prefix 'none/'\n")
    assert fastkv(node, "export", "", "--json")[0] == 2


def test_the_file_name_selects_the_format(node: Node, kv: Client, tmp_path: Path) -> None:
    kv.put("named/a", "1")
    assert fastkv(node, "export", "named/", tmp_path / "a.CSV", "--raw")[0] == 0
    assert (tmp_path / "a.CSV").read_text().splitlines() == ["key,value", "named/a,1"]
    assert fastkv(node, "export", "named/", tmp_path / "b.csv", "--format", "json")[0] == 0
    assert json.loads((tmp_path / "b.csv").read_text()) == {"key": "named/a", "value": "1"}
    assert "does not write Excel workbooks" in fastkv(node, "export", "named/", tmp_path / "c.xlsx")[2]


def test_a_single_argument_is_a_new_file_unless_it_is_a_prefix(node: Node, kv: Client, tmp_path: Path) -> None:
    file, prefix = tmp_path / "x.csv", tmp_path / "key.csv"
    kv.delete_all()
    kv.put(str(prefix), "v")
    assert json.loads(fastkv(node, "export", prefix)[1])["key"] == str(prefix)
    assert not prefix.exists()
    assert fastkv(node, "export", file, "--raw")[:2] == (0, b"1 keys\n")
    assert file.read_text().splitlines() == ["key,value", f"{prefix},v"]
    file.write_text("mine")
    assert "FILE comes after PREFIX" in fastkv(node, "export", file)[2]
    assert file.read_text() == "mine"
