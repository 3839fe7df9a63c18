"""The backup writer of a client-only installation writes the same file as the server's."""

from dataclasses import replace
from pathlib import Path

import pytest

from fastkv.errors import BadBackup, NoSpace
from fastkv.storage.backup.backup_format import StreamInfo
from tests.storage.backups import KEYS, META, files_no_longer_than, names, save, save_portably
from tests.storage.stores import OpenStore
from tests.storage.streams import begin, take_all

Sent = tuple[StreamInfo, bytes]


@pytest.fixture(scope="module", params=[b"", b"m" * 9000], ids=["inline meta record", "meta record on overflow pages"])
def sent(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Sent:
    with OpenStore(tmp_path_factory.mktemp("node") / "store", cluster="shop", node_id="node-2") as node:
        assert node.checkpoint(KEYS, replace(META, membership=request.param)) is None
        stream = begin(node)
        return stream.info, take_all(node, stream)


def test_both_writers_produce_the_same_file(tmp_path: Path, sent: Sent) -> None:
    expected, _ = save(tmp_path, *sent, name="compiled")
    path = save_portably(tmp_path, *sent)
    assert path.read_bytes() == expected.read_bytes()
    assert path.stat().st_mode == expected.stat().st_mode
    assert names(tmp_path) == ["compiled", "portable"]


def test_an_invalid_stream_leaves_no_file(tmp_path: Path, sent: Sent) -> None:
    info, content = sent
    counters = META.applied_index.to_bytes(8, "little") + META.applied_term.to_bytes(8, "little")
    for received, message in (
        (bytes(len(content)), "not an LMDB file"),
        (content[:8192].ljust(len(content), b"\0"), "cannot read its meta record"),
        (content.replace(counters, bytes(16)), "wrong checksum"),
    ):
        with pytest.raises(BadBackup, match=message):
            save_portably(tmp_path, info, received)
        assert names(tmp_path) == []


@pytest.mark.parametrize("excess_bytes", [-5000, 100], ids=["in the state", "in the trailer"])
def test_a_full_disk_leaves_no_file(tmp_path: Path, sent: Sent, excess_bytes: int) -> None:
    with files_no_longer_than(len(sent[1]) + excess_bytes), pytest.raises(NoSpace):
        save_portably(tmp_path, *sent)
    assert names(tmp_path) == []
