"""Recognizes common kinds of files by their first bytes, so that an error can name a file that was passed by mistake.
"""

import re
from pathlib import Path
from typing import NamedTuple

HEAD_BYTES = 512
"""The number of bytes that `identify` needs."""


class FileKind(NamedTuple):
    """A kind of file, and how to get its contents into a cluster."""

    name: str
    advice: str
    decompressor: str = ""
    """The command that writes the contents of a compressed file to its output."""


STORE = FileKind("a fastkv backup or another LMDB file", "restore a backup with `fastkv snapshot restore`")
BBOLT = FileKind("an etcd snapshot or another bbolt file", "restore an etcd snapshot with `fastkv snapshot restore`")
_AS_CSV = "save it as CSV"
_FROM_REDIS = "start Redis on the data, and import a redis:// URL or an RDB file from `redis-cli --rdb`"
_SIGNATURES = {
    rb".{16}\xde\xc0\xef\xbe": STORE,
    rb"(REDIS\d{4}|VALKEY\d{3})[\xf5-\xff]": FileKind("a Redis RDB file", "load it with `fastkv import FILE`"),
    rb".{16}\xed\xda\x0c\xed": BBOLT,
    rb"(#TS:\d+\r\n)?\*\d+\r\n\$\d+\r\n": FileKind("a Redis append-only file", _FROM_REDIS),
    rb"file \S+ seq \d+ type [bhi]\s": FileKind("the manifest of Redis' append-only files", _FROM_REDIS),
    rb"SQLite format 3\0": FileKind("an SQLite database", "export a table with `sqlite3 -csv -header`"),
    rb"PGDMP\x01": FileKind("a PostgreSQL dump", "restore it, and export a table as CSV"),
    rb"PAR1\x15": FileKind("a Parquet file", _AS_CSV),
    rb"PK\x03\x04": FileKind("a spreadsheet or another zip archive", _AS_CSV),
    rb"\xd0\xcf\x11\xe0": FileKind("an Excel 97-2003 workbook or another Office document", _AS_CSV),
    rb"(\xef\xbb\xbf)?<\?xml\s": FileKind("an XML document", "convert it to JSON or CSV"),
    rb".{257}ustar(\x0000|  \0)": FileKind("a tar archive", "extract it first"),
    **{
        signature: FileKind(
            f"compressed with {name}", f"decompress it, or use `{command} FILE | fastkv import -`", command
        )
        for signature, name, command in (
            (rb"\x1f\x8b", "gzip", "zcat"),
            (rb"BZh\d1AY&SY", "bzip2", "bzcat"),
            (rb"\xfd7zXZ\0", "xz", "xzcat"),
            (rb"\x28\xb5\x2f\xfd", "zstd", "zstdcat"),
            (rb"\x04\x22\x4d\x18", "lz4", "lz4cat"),
        )
    },
}


def identify(head: bytes) -> FileKind | None:
    """Return the kind of a file that starts with `head`, or None if it is plain text or unknown."""
    return next((kind for signature, kind in _SIGNATURES.items() if re.match(signature, head, re.DOTALL)), None)


def identify_file(path: Path) -> FileKind | None:
    """Return the kind of a file, like `identify`. Raises OSError."""
    with path.open("rb") as file:
        return identify(file.read(HEAD_BYTES))
