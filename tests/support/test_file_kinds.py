"""A file of a known kind that a command does not read is named as such."""

import bz2
import contextlib
import gzip
import lzma
import sqlite3
import tarfile
from collections.abc import Callable
from pathlib import Path

import lmdb
import pytest
from click.testing import CliRunner

from fastkv.cli import cli
from fastkv.import_export.formats.csv_format import header_row
from fastkv.support.file_kinds import identify


def write_sqlite(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.execute("create table kv (key, value)")


def write_tar(path: Path) -> None:
    with tarfile.open(path, "w") as archive:
        archive.add(__file__, "a.py")


@pytest.mark.parametrize("command", [("import",), ("snapshot", "status")])
@pytest.mark.parametrize(
    ("write", "name"),
    [
        (write_sqlite, "an SQLite database"),
        (write_tar, "a tar archive"),
        (lambda path: path.write_bytes(gzip.compress(b"a,1\n")), "compressed with gzip"),
        (lambda path: path.write_bytes(bz2.compress(b"a,1\n")), "compressed with bzip2"),
        (lambda path: path.write_bytes(lzma.compress(b"a,1\n")), "compressed with xz"),
        (lambda path: path.write_bytes(b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n"), "a Redis append-only file"),
        (lambda path: path.write_bytes(bytes(16) + (0xED0CDAED).to_bytes(4, "little")), "an etcd snapshot"),
    ],
)
def test_the_kind_is_named(
    tmp_path: Path, command: tuple[str, ...], write: Callable[[Path], object], name: str
) -> None:
    write(tmp_path / "file")
    result = CliRunner().invoke(cli, [*command, str(tmp_path / "file")])
    assert result.exit_code == 1
    assert name in result.output


def test_import_names_a_store_and_a_text_format(tmp_path: Path) -> None:
    lmdb.open(str(tmp_path / "store"), subdir=False).close()
    assert "fastkv snapshot restore" in CliRunner().invoke(cli, ["import", str(tmp_path / "store")]).output
    (tmp_path / "a.toml").write_text("[server]\nport = 1\n")
    assert "import does not read TOML" in CliRunner().invoke(cli, ["import", str(tmp_path / "a.toml")]).output


@pytest.mark.parametrize("text", ['{"key":"a","value":"1"}\n', header_row(), header_row(escaped=True)])
def test_an_export_is_not_taken_for_a_truncated_backup(tmp_path: Path, text: str) -> None:
    (tmp_path / "file").write_text(text)
    assert "it is an export" in CliRunner().invoke(cli, ["snapshot", "status", str(tmp_path / "file")]).output


@pytest.mark.parametrize("row", [b"PAR1,a\n", b"BZh9,a\n", b"REDIS0001,up\n", b"*2,a\r\n$6,b\r\n", b"PGDMP,a\n"])
def test_a_table_that_resembles_a_signature_is_text(row: bytes) -> None:
    assert identify(row) is None
