"""`fastkv export`: every key and value, of one consistent view, as a file that people and programs can read."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

import click

from fastkv.cli.clients import connect
from fastkv.cli.json_codec import dumps
from fastkv.cli.options import GivenPath, cluster_options, consistency_option
from fastkv.cli.output import argument_bytes, as_fields, reported, say_json, shown
from fastkv.cli.progress import progress
from fastkv.cli.transfer import table
from fastkv.client.results import ConsistencyName

REPORT_EVERY = 1000


def _json_line(key: bytes, value: bytes) -> bytes:
    return dumps({**as_fields("key", key), **as_fields("value", value)}) + b"\n"


def _table_row(key: bytes, value: bytes) -> bytes:
    return table.row(key, value).encode()


FORMATS: dict[str, tuple[bytes, Callable[[bytes, bytes], bytes]]] = {
    "json": (b"", _json_line),
    "csv": (table.HEADER.encode(), _table_row),
}
"""What a file begins with, and a key's part of it."""


@click.command()
@click.argument("prefix", default="")
@click.argument("file", type=GivenPath(dir_okay=False, allow_dash=True), default="-")
@click.option("--format", "kind", type=click.Choice(list(FORMATS)), default="json", show_default=True,
              help="json: one object per line. csv: a header, then one row per key.")  # fmt: skip
@consistency_option
@cluster_options
def export(
    prefix: str,
    file: Path,
    kind: str,
    consistency: ConsistencyName,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Write the keys that begin with PREFIX, and their values, to FILE or to standard output.

    A PREFIX of "" means all keys. They are from one consistent view. Keys and values that are not text are written
    as base64, so that `fastkv import` restores the same bytes. FILE appears only when it is complete; until then, an
    earlier file of that name stays. An export is not a backup of the cluster, because it has no revisions: see
    `fastkv snapshot save`.

    \b
    Example:
      fastkv export > all.jsonl
      fastkv export settings/ settings.csv --format csv
    """
    if as_json and str(file) == "-":
        raise click.UsageError("--json needs a FILE: without one, the keys go to standard output")
    begin, line = FORMATS[kind]
    count = 0
    with (
        reported(as_json=as_json),
        connect(endpoints, timeout=timeout_s) as kv,
        _written(file) as out,
        progress("export", quiet=as_json) as report,
    ):
        out.write(begin)
        for item in kv.scan(prefix=argument_bytes(prefix), consistency=consistency):
            assert item.value is not None
            out.write(line(item.key, item.value))
            count += 1
            if count % REPORT_EVERY == 0:
                report(count, None)
    if as_json:
        say_json({"keys": count, "file": str(file)})
    elif count == 0:
        hint = '; a FILE comes after the PREFIX, and "" is the prefix of all' if prefix and str(file) == "-" else ""
        click.echo(f"there is no key that begins with {shown(argument_bytes(prefix))!r}{hint}", err=True)
    elif str(file) != "-":
        click.echo(f"{count:,} keys")


@contextlib.contextmanager
def _written(file: Path) -> Iterator[BinaryIO]:
    """Standard output for "-"; else a file that takes its name once it is whole."""
    if str(file) == "-":
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
    elif file.exists() and not file.is_file():      # a pipe or a device
        with file.open("wb") as out:
            yield out
    else:
        file = file.resolve()                       # a link stays one
        partial = file.with_name(file.name + ".partial")
        with partial.open("wb") as out:
            yield out
        partial.replace(file)
