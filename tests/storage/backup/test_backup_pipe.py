"""A backup that is written to a pipe has the same bytes as a backup file."""

import io
import tempfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from fastkv.errors import BadBackup
from fastkv.storage.backup import backup_pipe
from fastkv.storage.backup.backup_format import MAGIC, StreamInfo
from fastkv.storage.backup.backup_pipe import PipeWriter
from fastkv.storage.lmdb.format import IDENTITY_KEY, encode_identity
from tests.storage.backups import KEYS, MADE_AT, META, fill, save
from tests.storage.stores import OpenStore
from tests.storage.streams import begin, take_all

IDENTITY = encode_identity("shop", "node-2")
PAGE_BYTES = 4096


def send(directory: Path, keys: dict[bytes, bytes], membership: bytes = b"") -> tuple[StreamInfo, bytes]:
    """Return a node's backup stream of these records."""
    with OpenStore(directory / "store", cluster="shop", node_id="node-2") as node:
        assert node.checkpoint(keys, replace(META, key_count=len(keys), membership=membership)) is None
        stream = begin(node)
        return stream.info, take_all(node, stream)


def pipe(output: io.BytesIO, info: StreamInfo, content: bytes) -> bytes:
    with closing(PipeWriter(output, info, IDENTITY)) as writer:
        fill(writer, content)
        writer.finish(MADE_AT)
    return output.getvalue()


@pytest.mark.parametrize("pages", [4, 5, 6, 7, 256])
@pytest.mark.parametrize("membership", [b"", b"m" * 9000], ids=["inline meta record", "meta record on overflow pages"])
def test_the_bytes_are_those_of_a_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, membership: bytes, pages: int
) -> None:
    monkeypatch.setattr(backup_pipe, "CHUNK_BYTES", pages * PAGE_BYTES)
    sent = send(tmp_path, KEYS, membership)
    assert pipe(io.BytesIO(), *sent) == save(tmp_path, *sent)[0].read_bytes()


def test_only_the_tail_is_kept_unless_a_value_resembles_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_pipe, "CHUNK_BYTES", PAGE_BYTES * 2)
    monkeypatch.setattr(backup_pipe, "TAIL_MEMORY_BYTES", PAGE_BYTES * 8)
    plain = send(tmp_path / "plain", KEYS)
    assert len(plain[1]) > 2 * backup_pipe.TAIL_MEMORY_BYTES
    first = min(KEYS)
    resembling = send(tmp_path / "resembling", KEYS | {first: KEYS[first] + IDENTITY_KEY + IDENTITY})
    assert pipe(io.BytesIO(), *resembling) == save(tmp_path, *resembling)[0].read_bytes()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    pipe(io.BytesIO(), *plain)
    with pytest.raises(FileNotFoundError):
        pipe(io.BytesIO(), *resembling)


def test_an_invalid_stream_gets_no_trailer(tmp_path: Path) -> None:
    info, content = send(tmp_path, KEYS)
    for announced, received, message in (
        (info, content[:-1], "backup size mismatch"),
        (info, content[:8192].ljust(len(content), b"\0"), "cannot read its meta record"),
        (replace(info, state_hash=1), content, "does not match the announced"),
    ):
        output = io.BytesIO()
        with pytest.raises(BadBackup, match=message):
            pipe(output, announced, received)
        assert MAGIC not in output.getvalue()
