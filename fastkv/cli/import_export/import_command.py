"""`fastkv import`: loads keys and values from a file or from Redis.

A file is read twice. The first pass writes nothing, so a truncated or unrecognized file changes nothing, and it counts
the entries for the progress bar. Unchanged keys are not rewritten, so rerunning an interrupted import resumes it.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, BinaryIO

import click

from fastkv.cli.client_factory import async_client, selected_db
from fastkv.cli.import_export.bulk_load import ImportSummary, Leased, Policy, store
from fastkv.cli.import_export.charset import open_text
from fastkv.cli.import_export.collection_writer import CollectionWriter
from fastkv.cli.import_export.database_choice import DatabaseChoice
from fastkv.cli.import_export.detect_format import UNSUPPORTED_SUFFIXES, Format, read_entries
from fastkv.cli.import_export.rdb import is_rdb, read_rdb
from fastkv.cli.import_export.records import BadImportError, Entry, Refused
from fastkv.cli.import_export.redis_source import RedisSource
from fastkv.cli.import_export.resp_client import RespClient
from fastkv.cli.options import Duration, NonEmptyPath, cluster_options, db_option
from fastkv.cli.output import Exit, exit_on_error, print_json, progress_bar
from fastkv.client import AsyncClient
from fastkv.errors import FastKVError

REDIS = ("redis://", "rediss://", "unix://")


class Source(NonEmptyPath):
    """A file path or a Redis URL."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert an argument to a path, unless it is a Redis URL."""
        return value if isinstance(value, str) and value.startswith(REDIS) else super().convert(value, param, ctx)


@click.command(name="import")
@click.argument("file", type=Source(exists=True, dir_okay=False, allow_dash=True))
@click.option("--format", "kind", type=click.Choice(["auto", "json", "csv"]), default="auto", show_default=True,
              help="The format of FILE. auto detects it from the contents.")  # fmt: skip
@click.option("--encoding", help="The encoding of FILE, such as cp1252, if it is not UTF-8 and has no byte-order mark.")
@click.option("--header/--no-header", default=None, help="Whether a table's first row is a header. Default: detect it.")
@click.option("--leased", type=click.Choice(["expire", "skip", "permanent"]), default="expire", show_default=True,
              help="How to import leased keys. expire gives them the lease's remaining time as a TTL.")  # fmt: skip
@click.option("--lease-ttl", "lease_ttl_s", type=Duration(), metavar="TIME",
              help="The TTL of leased keys whose remaining time is not in FILE, as in etcd's output.")  # fmt: skip
@click.option("--allow-partial", "partial", is_flag=True,
              help="Accept an incomplete source: one shard of a Redis Cluster, or one page from etcd.")  # fmt: skip
@click.option("--dry-run", is_flag=True, help="Report what would change, without writing.")
@click.option("--source-db", type=click.IntRange(min=0), metavar="N", help="Read only this database of the source.")
@db_option("Write the keys to this database. [default: the database that each key has in the source]")
@cluster_options
def import_(
    file: Path | str,
    kind: Format,
    encoding: str | None,
    header: bool | None,
    leased: Leased,
    lease_ttl_s: float | None,
    partial: bool,
    dry_run: bool,
    source_db: int | None,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Import keys and values from FILE; "-" reads standard input.

    FILE may be the output of `fastkv export` (JSON Lines or CSV), `consul kv export` or `etcdctl get --prefix -w json`,
    a JSON object of strings, or a CSV table. A table has two columns, or more if a header names the key and value
    columns. If a key appears several times, the last entry wins. An entry that cannot be stored is reported with its
    line number, and the others are stored. A truncated or incomplete source is refused entirely.

    A key expires as its `ttl` (seconds) or `expires_at` specifies, and is permanent if it has neither. Leases are not
    imported: a leased key gets a TTL, or is refused if the remaining time is unknown.

    To import from Redis, pass an RDB file from `redis-cli --rdb`, or the URL of a running server:
    redis://HOST:PORT, or rediss:// for TLS. Strings, lists, hashes, sets, sorted sets and streams are imported with
    their remaining TTLs. The password is read from REDISCLI_AUTH.

    Each key goes to the database that it has in the source, or to database 0 if it has none. With --db, all keys go to
    that database; a source with several databases then requires --source-db. A URL that ends in /DATABASE reads only
    that database, and writes to --db or database 0.

    Keys are written individually, so an import is not a transaction. Keys that already have the same value and expiry
    are not rewritten, so rerunning the command resumes an interrupted import.

    Exit status: 0 nothing was refused, 1 the source or some entries were refused.

    \b
    Example:
      fastkv import settings.csv --dry-run
      fastkv import consul.json
      fastkv import redis://localhost:6379
      fastkv import dump.rdb --source-db 1 --db 5
    """
    if lease_ttl_s is not None and leased != "expire":
        raise click.UsageError(f"--lease-ttl cannot be combined with --leased {leased}")
    outcome, choice = ImportSummary(), DatabaseChoice(source_db, selected_db())
    with (
        exit_on_error(as_json=as_json),
        _read(file, kind, encoding, timeout_s, choice, header=header, partial=partial) as (total, entries),
        progress_bar("import", quiet=as_json) as report,
        RespClient(endpoints, timeout_s) as resp,
    ):

        async def run() -> None:
            async with async_client(endpoints, timeout=timeout_s) as kv, AsyncExitStack() as others:

                def client_of(db: int) -> AsyncClient:
                    if db == (choice.target or 0):
                        return kv
                    other = async_client(endpoints, timeout=timeout_s, db=db)
                    others.push_async_callback(other.close)
                    return other

                policy = Policy(dry_run, leased, lease_ttl_s)
                await store(client_of, CollectionWriter(resp), entries, outcome, report, total, policy)

        try:
            asyncio.run(run())
        except (FastKVError, KeyboardInterrupt):
            if outcome.total:
                left = f"stopped after {outcome.total:,} of {total:,} entries"
                click.echo(f"{left}; rerun the command to resume", err=True)
            raise
    _print_summary(outcome, dry_run=dry_run, as_json=as_json)
    sys.exit(Exit.FAILED if outcome.counts["refused"] else Exit.DONE)


@contextmanager
def _read(
    file: Path | str,
    kind: Format,
    encoding: str | None,
    timeout_s: float,
    choice: DatabaseChoice,
    *,
    header: bool | None,
    partial: bool,
) -> Iterator[tuple[int, Iterable[Entry | Refused]]]:
    """Yield the number of selected entries in the source and an iterable of them."""
    if isinstance(file, str):
        redis = RedisSource(file, timeout_s)
        if not partial:
            redis.check_complete()
        databases = _redis_databases(redis, choice)
        if redis.url_db is not None:
            choice = replace(choice, target=choice.target or 0)
        yield redis.count(databases), choice.apply(redis.entries(databases))
        return
    with _open_seekable(file) as source:
        if kind == "auto" and is_rdb(source):
            total = choice.count(read_rdb(source, verify=True, partial=partial))
            yield total, choice.apply(read_rdb(source, verify=False, partial=partial))
            return
        with open_text(source, encoding) as text:
            try:
                total = choice.count(read_entries(text, kind, header=header, partial=partial))
            except BadImportError as error:
                if name := UNSUPPORTED_SUFFIXES.get(file.suffix.lower()):
                    message = f"import does not read {name}: convert {file} to JSON or CSV ({error})"
                    raise BadImportError(message) from None
                raise
        with open_text(source, encoding) as text:
            yield total, choice.apply(read_entries(text, kind, header=header, partial=partial))


def _redis_databases(redis: RedisSource, choice: DatabaseChoice) -> list[int]:
    """Return the databases to read from a Redis server."""
    if (named := redis.url_db) is not None:
        if choice.source not in (None, named):
            raise click.UsageError(f"--source-db {choice.source} conflicts with database {named} in the URL")
        if named and choice.target is None:
            click.echo(f"warning: database {named} is imported into database 0; pass --db to choose another", err=True)
        return [named]
    if choice.source is not None:
        return [choice.source]
    databases = redis.databases()
    if databases is None:
        click.echo("warning: only database 0 is read, because Redis does not let this user list the others", err=True)
        return [0]
    choice.check(databases)
    return databases


def _open_seekable(file: Path) -> BinaryIO:
    """Open the file, or copy standard input to a temporary file, so that it can be read twice."""
    if str(file) != "-":
        return file.open("rb")
    copy = tempfile.TemporaryFile()     # noqa: SIM115 - closed by who reads it
    shutil.copyfileobj(sys.stdin.buffer, copy)
    return copy


def _print_summary(outcome: ImportSummary, *, dry_run: bool, as_json: bool) -> None:
    counts = {name: outcome.counts[name] for name in ("new", "replaced", "unchanged", "refused", "skipped")}
    if as_json:
        errors = [{"line": refused.line, "error": refused.cause} for refused in outcome.refused]
        warnings = [{"entries": count, "warning": text} for text, count in outcome.warnings.items()]
        print_json({**counts, "errors": errors, "warnings": warnings, "dry_run": dry_run})
        return
    for text, count in outcome.warnings.items():
        click.echo(f"warning: {count:,} {'entry' if count == 1 else 'entries'}: {text}", err=True)
    for refused in outcome.refused:
        click.echo(f"line {refused.line}: {refused.cause}", err=True)
    if counts["refused"] > len(outcome.refused):
        click.echo(f"and {counts['refused'] - len(outcome.refused):,} more", err=True)
    summary = ", ".join(f"{number:,} {name}" for name, number in counts.items() if number or name != "skipped")
    click.echo(f"{summary}{'; nothing was written' if dry_run else ''}")
