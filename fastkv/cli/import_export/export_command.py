"""`fastkv export`: writes keys and values from one consistent view as JSON Lines, CSV or an RDB file."""

import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote

import click
import orjson

from fastkv.cli.client_factory import selected_db
from fastkv.cli.import_export.connections import resp_client
from fastkv.cli.import_export.libraries import read_libraries
from fastkv.cli.import_export.shard_sources import each_shard, find_shards
from fastkv.cli.options import NonEmptyPath, cluster_options, consistency_option, db_option
from fastkv.cli.output import Exit, argument_bytes, as_fields, escape_bytes, exit_on_error, print_json, progress_bar
from fastkv.cli.scope import Scope, shard_scope
from fastkv.client import Client, Item
from fastkv.client.results import ConsistencyName
from fastkv.errors import NotDone, RequestError
from fastkv.import_export.collections.collection_export import CollectionExport, Found
from fastkv.import_export.database_scan import DatabaseScan
from fastkv.import_export.formats import collection_json, csv_format, expiry
from fastkv.import_export.formats.detect_format import UNSUPPORTED_SUFFIXES
from fastkv.import_export.records import LIBRARY_TYPE, from_base64
from fastkv.import_export.redis.rdb_download import download_rdb
from fastkv.import_export.redis.resp_client import RespClient
from fastkv.rdb.target import normalize_target
from fastkv.support.fsync import create_durably
from fastkv.wire.resp import ReplyError

REPORT_EVERY = 1000
MAX_REPORTED_KEYS = 10
NOT_IN_CSV = "CSV cannot hold collections; use --format json"
RDB_HAS_ALL_KEYS = (
    "an RDB file has the current keys of all databases; remove PREFIX, --db, FASTKV_DB and --consistency stale, "
    "or use --format json"
)
FILE_SUFFIXES = (".csv", ".jsonl", ".rdb")
"""A single argument with one of these may be FILE. `.json` is missing because many keys end in it."""


def _parse_target(context: click.Context, parameter: click.Parameter, text: str | None) -> str | None:
    try:
        return None if text is None else normalize_target(text)
    except ValueError as error:
        raise click.BadParameter(f"{text!r} {error}") from None


@click.command()
@click.argument("prefix", default="")
@click.argument("file", type=NonEmptyPath(dir_okay=False, allow_dash=True), required=False)
@click.option("--format", "kind", type=click.Choice(["json", "csv", "rdb"]),
              help="json: one object per line. csv: a header, then one row per key. "
                   "rdb: a file that Redis and Valkey load. "
                   "Default: csv or rdb if FILE ends in .csv or .rdb, otherwise json.")  # fmt: skip
@click.option("--raw", is_flag=True,
              help="With --format csv: no byte-order mark and no escaping. Not for spreadsheets.")  # fmt: skip
@click.option("--target", metavar="SERVER-VERSION", callback=_parse_target,
              help="With --format rdb: the server that will load the file, such as redis-7.2 or valkey:9.1.0. "
                   "Default: the node's server.redis_rdb_target.")  # fmt: skip
@click.option("--allow-partial", "allows_partial", is_flag=True,
              help="Exit with status 0 even if something is left out, or changes during the export.")  # fmt: skip
@consistency_option
@db_option("Export only this database. [default: all]")
@cluster_options
@shard_scope(Scope.ALL)
def export(
    prefix: str,
    file: Path | None,
    kind: str | None,
    raw: bool,
    target: str | None,
    allows_partial: bool,
    consistency: ConsistencyName,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Export the keys with PREFIX to FILE or standard output.

    A PREFIX of "" selects all keys. All keys are read from one consistent view. Keys and values that are not UTF-8 are
    written as base64, so that `fastkv import` restores the same bytes. FILE is created or replaced only when the export
    has ended. An export has no revisions, so it is not a cluster backup; use `fastkv snapshot save` for that.

    Without --db, all databases are exported at one revision. A key outside database 0 has the field `db`. Without
    both --db and PREFIX, the function libraries are exported too.

    Redis collections are read after the other keys. One that has changed by then is exported in a later state. CSV
    cannot hold collections or libraries.

    An RDB file has all keys of all databases at one revision, including the collections. It requires the `backup`
    permission. With --format rdb, a single argument is FILE.

    Shards are read one after the other. Each has its own RDB file, named like dump-SHARD.rdb.

    A single argument that ends in .csv, .jsonl or .rdb is a new FILE for all keys, unless a key starts with it. To
    replace an existing file, pass both PREFIX and FILE.

    An expiring key has `ttl` and `expires_at`, and a leased key also has `lease`. In CSV, a cell that a spreadsheet
    would evaluate or convert is written as ="TEXT", which the spreadsheet shows as TEXT. Use --raw for other programs.

    Exit status: 0 the export is complete, 1 something was left out or a collection changed. The rest is still written.

    \b
    Example:
      fastkv export > all.jsonl
      fastkv export all.csv
      fastkv export --format rdb --target redis-7.2 dump.rdb
      fastkv export settings/ settings.csv
    """
    if file is None and prefix and kind == "rdb":       # this format has no PREFIX
        prefix, file = "", Path(prefix)
    may_be_file = file is None and prefix[-1:].isalnum()
    if file is None:
        with exit_on_error(as_json=as_json):
            prefix, file = _resolve_single_argument(prefix, consistency, endpoints, timeout_s)
    is_partial = bool(prefix) or selected_db() is not None or consistency == "stale"
    kind = kind or _format_for(file)
    if as_json and str(file) == "-":
        raise click.UsageError("--json requires FILE: without it, the keys go to standard output")
    if raw and kind != "csv":
        raise click.UsageError("--raw requires --format csv")
    if target and kind != "rdb":
        raise click.UsageError("--target requires --format rdb")
    if kind == "rdb":
        if is_partial:
            raise click.UsageError(RDB_HAS_ALL_KEYS)
        _export_rdb(file, endpoints, timeout_s, target=target, as_json=as_json)
        return
    count = left_out = changed = 0
    warnings: list[str] = []
    omissions: list[str] = []
    libraries: dict[str, bytes] = {}
    stale = consistency == "stale"
    with (
        exit_on_error(as_json=as_json),
        contextlib.closing(each_shard(endpoints, timeout_s, argument_bytes(prefix), stale=stale)) as sources,
        _open_output(file) as out,
        progress_bar("export", quiet=as_json) as report,
    ):

        def records_of(kv: Client, resp: RespClient) -> Iterator[dict[str, Any]]:
            nonlocal count, left_out, changed
            scan = DatabaseScan(kv, argument_bytes(prefix), consistency, selected_db())
            scan.warnings, scan.omissions, expiries = warnings, omissions, _Expiries(kv)
            keys = CollectionExport(resp, stale=stale).complete(scan)
            if kind == "csv":
                keys = (Found(db, item, failure=NOT_IN_CSV if item.type != "string" else "") for db, item in scan)
            for found in keys:
                db, item = found.db, found.item
                if found.failure:
                    left_out += 1
                    if left_out <= MAX_REPORTED_KEYS:
                        what = f"the {item.type} {escape_bytes(item.key[:60])!r}"
                        click.echo(f"not exported from database {db}: {what}: {found.failure}", err=True)
                    continue
                changed += found.changed
                if found.changed and changed <= MAX_REPORTED_KEYS:
                    what = "changed, and is exported in a later state" if item.exists else "was deleted, and is omitted"
                    warnings.append(f"database {db}: {escape_bytes(item.key[:60])!r} {what}")
                if not item.exists:
                    continue
                value: dict[str, Any] = {} if item.type == "string" else {"type": item.type}
                value |= {} if item.value is None else as_fields("value", item.value)
                record = {**as_fields("key", item.key), **value, **expiries.fields(item), **({"db": db} if db else {})}
                yield from [record] if found.elements is None else collection_json.to_records(record, found.elements)
                count += 1
                if count % REPORT_EVERY == 0:
                    report(count, None)
            if not prefix and selected_db() is None:
                try:
                    libraries.update(read_libraries(resp))
                except (ReplyError, NotDone) as error:
                    omissions.append(f"the function libraries are not exported ({error}); --db selects only keys")

        records = (record for kv, resp in sources for record in records_of(kv, resp))
        if kind == "csv":
            _write_table(_by_database(records), out, escaped=not raw)
            omissions += [f"CSV cannot hold the function library {name!r}; use --format json" for name in libraries]
        else:
            out.writelines(orjson.dumps(record) + b"\n" for record in _by_database(records))
            for source in libraries.values():
                out.write(orjson.dumps({"type": LIBRARY_TYPE, **as_fields("value", source)}) + b"\n")
    if changed > MAX_REPORTED_KEYS:
        warnings.append(f"{changed - MAX_REPORTED_KEYS:,} more collections changed during the export")
    if changed:
        omissions.append("an element that moved between collections may be missing; --format rdb has one revision")
    warnings += omissions
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)
    if as_json:
        gaps = {"left_out": left_out, "warnings": warnings} if left_out or warnings else {}
        print_json({"keys": count, "file": str(file), **gaps})
    elif left_out:
        click.echo(f"{count:,} keys exported; {left_out:,} left out", err=True)
    elif count == 0:
        nothing = f"no keys found with prefix {escape_bytes(argument_bytes(prefix))!r}"
        if may_be_file and str(file) == "-":
            raise click.UsageError(
                f'{nothing}, and no file was written. FILE comes after PREFIX: `fastkv export "" FILE` exports all '
                "keys, and `fastkv export PREFIX -` accepts a prefix without keys"
            )
        click.echo(nothing, err=True)
    elif str(file) != "-":
        click.echo(f"{count:,} keys")
    if (left_out or omissions) and not allows_partial:
        click.echo("error: the export is incomplete; to accept that, pass --allow-partial", err=True)
        sys.exit(Exit.FAILED)


def _export_rdb(file: Path, endpoints: str, timeout_s: float, *, target: str | None, as_json: bool) -> None:
    with exit_on_error(as_json=as_json), find_shards(endpoints, timeout_s) as shards:
        if shards and (str(file) == "-" or (file.exists() and not file.is_file())):
            raise click.UsageError("each shard has its own RDB file: pass a FILE such as dump.rdb")
        if not shards:
            _write_rdb(file, endpoints, "", timeout_s, target=target, as_json=as_json)
        for shard, addresses in shards.items():
            path = file.with_stem(f"{file.stem}-{quote(shard.name, safe='')}")
            click.echo(f"writing {path}", err=True)
            _write_rdb(path, addresses, shard.name, timeout_s, target=target, as_json=as_json)


def _write_rdb(
    file: Path, endpoints: str, cluster: str, timeout_s: float, *, target: str | None, as_json: bool
) -> None:
    with (
        exit_on_error(as_json=as_json),
        resp_client(endpoints, timeout_s, cluster=cluster) as resp,
        _open_output(file) as out,
        progress_bar("export", quiet=as_json) as report,
    ):
        summary = download_rdb(resp, out, lambda nbytes: report(nbytes, None), target=target)
    for warning in summary.warnings:
        click.echo(f"warning: {warning}", err=True)
    if as_json:
        gaps = {"left_out": 0, "warnings": summary.warnings} if summary.warnings else {}
        print_json({"keys": summary.keys, "file": str(file), **gaps})
    elif str(file) != "-":
        click.echo(f"{summary.keys:,} keys")


def _by_database(records: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Group interleaved records by database. Those of the first are streamed, and the others spooled."""
    first: int | None = None
    spools: dict[int, BinaryIO] = {}
    with contextlib.ExitStack() as stack:
        for record in records:
            db = record.get("db", 0)
            first = db if first is None else first
            if db == first:
                yield record
                continue
            if db not in spools:
                spools[db] = stack.enter_context(tempfile.TemporaryFile())
            spools[db].write(orjson.dumps(record) + b"\n")
        for db in sorted(spools):
            spools[db].seek(0)
            yield from (orjson.loads(line) for line in spools[db])


def _resolve_single_argument(
    argument: str, consistency: ConsistencyName, endpoints: str, timeout_s: float
) -> tuple[str, Path]:
    """Return PREFIX and FILE. A guess never hides keys with that prefix, and never replaces a file."""
    file = Path(argument)
    if argument.lower().endswith(FILE_SUFFIXES) and not os.path.lexists(file) and os.path.isdir(file.parent):
        prefix = argument_bytes(argument)
        sources = each_shard(endpoints, timeout_s, prefix, stale=consistency == "stale")
        found = [each for kv, _ in sources for each in DatabaseScan(kv, prefix, consistency, selected_db(), limit=1)]
        if not found:
            click.echo(f"exporting all keys to the file {argument!r}", err=True)
            return "", file
    return argument, Path("-")


def _format_for(file: Path) -> str:
    """Return the format for a file name. Raises UsageError if the name suggests one that export does not write."""
    suffix = file.suffix.lower()
    if suffix in UNSUPPORTED_SUFFIXES:
        raise click.UsageError(f"export does not write {UNSUPPORTED_SUFFIXES[suffix]}: rename {file}, or pass --format")
    return suffix[1:] if suffix in (".csv", ".rdb") else "json"


class _Expiries:
    """Converts deadlines and leases, which count in cluster time, to the fields of an export."""

    def __init__(self, kv: Client) -> None:
        self._kv = kv
        self._fetched = False
        self._offset_s = 0.0
        self._lease_deadlines: dict[int, float] = {}

    def fields(self, item: Item) -> dict[str, object]:
        """Return `ttl`, `expires_at` and `lease`, as far as the item has them and they can be read."""
        if not item.lease and not item.deadline_ms:
            return {}
        if not self._fetched:
            self._fetch_leases()
        if not item.lease:
            return expiry.fields(item.deadline_ms / 1000 - self._offset_s)
        if item.lease not in self._lease_deadlines:     # not visible to this user, or gone since the scan began
            return {"lease": item.lease}
        return {**expiry.fields(self._lease_deadlines[item.lease]), "lease": item.lease}

    def _fetch_leases(self) -> None:
        self._fetched = True
        try:
            listed = self._kv.leases()
        except (RequestError, NotDone) as error:    # a user of one prefix, or a stale export without a leader
            effect = "TTLs are computed by this machine's clock, and leased keys are exported without one"
            click.echo(f"warning: cannot list the leases ({error}): {effect}", err=True)
            return
        now = time.time()
        self._offset_s = listed.time_ms / 1000 - now
        self._lease_deadlines = {lease.lease_id: now + lease.left_ms / 1000 for lease in listed.leases}


def _write_table(records: Iterable[dict[str, Any]], out: BinaryIO, *, escaped: bool) -> None:
    """Write the records as CSV. They are spooled first, because the header has only the columns that are used."""
    used: set[str] = set()
    with tempfile.TemporaryFile() as spool:
        for record in records:
            used.update(record)
            spool.write(orjson.dumps(record) + b"\n")
        columns = [name for name in expiry.EXPORT_FIELDS if name in used]
        out.write(csv_format.header_row(columns, escaped=escaped).encode())
        spool.seek(0)
        for line in spool:
            record = orjson.loads(line)
            more = [str(record.get(name, "")) for name in columns]
            out.write(csv_format.row(_bytes(record, "key"), _bytes(record, "value"), more, escaped=escaped).encode())


def _bytes(record: dict[str, Any], name: str) -> bytes:
    return str(record[name]).encode() if name in record else from_base64(record[f"{name}_base64"], name)


@contextlib.contextmanager
def _open_output(file: Path) -> Iterator[BinaryIO]:
    """Yield standard output for "-", otherwise a temporary file that is renamed to `file` on success."""
    if str(file) == "-":
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
    elif file.exists() and not file.is_file():      # a pipe or a device
        with file.open("wb") as out:
            yield out
    else:
        with create_durably(file.resolve()) as out:     # preserve a symbolic link
            yield out
