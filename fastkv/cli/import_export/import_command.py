"""`fastkv import`: loads keys and values from a file or from Redis.

A file is read twice. The first pass writes nothing, so a truncated or unrecognized file changes nothing, and it counts
the entries for the progress bar. Unchanged keys are not rewritten, so rerunning an interrupted import resumes it.
"""

import asyncio
import gc
import shutil
import sys
import tempfile
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, closing, contextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import click
from click.core import ParameterSource

from fastkv.cli.client_factory import async_client, selected_db
from fastkv.cli.import_export.connections import resp_client
from fastkv.cli.import_export.follow_command import follow_redis
from fastkv.cli.import_export.libraries import load_libraries
from fastkv.cli.import_export.shard_sources import each_shard
from fastkv.cli.import_export.source_database import choose_for_url
from fastkv.cli.import_export.users_command import describe_users_left
from fastkv.cli.node_identity import require_related
from fastkv.cli.options import Duration, NonEmptyPath, cluster_options, db_option
from fastkv.cli.output import Exit, argument_bytes, as_fields, exit_on_error, print_json, progress_bar
from fastkv.cli.scope import Scope, shard_scope
from fastkv.client import AsyncClient, Transaction
from fastkv.errors import ChangeRefused, FastKVError
from fastkv.import_export.bulk_load import ImportSummary, Leased, Policy, store
from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.extra_keys import ALL_DATABASES, ExtraKeys, SourceKeys
from fastkv.import_export.formats import append_only
from fastkv.import_export.formats.charset import open_text
from fastkv.import_export.formats.detect_format import UNSUPPORTED_SUFFIXES, Format, read_entries
from fastkv.import_export.formats.rdb import find_divergence, is_rdb, read_rdb
from fastkv.import_export.records import LIBRARY_TYPE, BadImportError, Entry, Refused, incomplete
from fastkv.import_export.redis.redis_source import RedisSource
from fastkv.import_export.redis.redis_url import names_server
from fastkv.import_export.repeated_keys import RepeatedKeys
from fastkv.rdb import SHARD_FIELD
from fastkv.rdb.lost_keys import Divergence

GARBAGE_THRESHOLD = 100_000
COPY_OPTIONS = {
    "kind", "encoding", "header", "leased", "lease_ttl_s", "delete", "delete_prefix", "dry_run", "assume_new",
}  # fmt: skip
"""The parameters that apply only to a one-time import."""


class Source(NonEmptyPath):
    """A file path or a Redis URL."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert an argument to a path, unless it is a Redis URL."""
        if isinstance(value, str) and names_server(value):
            return value
        if value and append_only.is_append_only_directory(Path(value)):
            return Path(value)      # refused later, with a remedy
        return super().convert(value, param, ctx)


class _Selection(NamedTuple):
    """The selected entries of a source."""

    total: int
    entries: Iterable[Entry | Refused]
    databases: Iterable[int] | None
    """The cluster's databases for which the source has every key. None for those that occur in the entries."""
    is_redis: bool
    libraries: Sequence[bytes] = ()
    """The source of each function library."""
    shard: str = ""
    """The name of a fastkv shard, if the source has only that shard's keys."""
    divergence: Divergence | None = None
    """Set if the source has only the keys that a promotion has lost."""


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
@click.option("--replace", "may_replace", is_flag=True,
              help="Overwrite the stored keys and libraries that differ from the source. With --follow or --cutover, "
                   "discard a copy that this Redis' history does not contain.")  # fmt: skip
@click.option("--assume-new", is_flag=True,
              help="For a file of `site rejoin`: also add the keys that the promoted site may have created and deleted "
                   "since, if it cannot tell.")  # fmt: skip
@click.option("--delete", is_flag=True, help="Also delete the stored keys that are not in the source, as rsync does.")
@click.option("--delete-prefix", metavar="PREFIX", help="Like --delete, but delete only keys with this prefix.")
@click.option("--dry-run", is_flag=True, help="Report what would change, without writing.")
@click.option("--follow", is_flag=True, help="Follow a running Redis as its replica, until the cutover.")
@click.option("--cutover", is_flag=True,
              help="Like --follow, but once caught up, pause Redis' writers, apply the rest and exit.")  # fmt: skip
@click.option("--primary-only", is_flag=True,
              help="With --cutover, leave replicas and Sentinels alone. Prevent failovers yourself.")  # fmt: skip
@click.option("--detach", is_flag=True,
              help="End --follow without Redis: keep what has been applied, and let the keys expire.")  # fmt: skip
@click.option("--source-db", type=click.IntRange(min=0), metavar="N", help="Read only this database of the source.")
@db_option("Write the keys to this database. [default: the database that each key has in the source]")
@cluster_options
@shard_scope(Scope.ALL | Scope.REFUSED)
def import_(
    file: Path | str,
    kind: Format,
    encoding: str | None,
    header: bool | None,
    leased: Leased,
    lease_ttl_s: float | None,
    partial: bool,
    may_replace: bool,
    assume_new: bool,
    delete: bool,
    delete_prefix: str | None,
    dry_run: bool,
    follow: bool,
    cutover: bool,
    primary_only: bool,
    detach: bool,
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
    that database, as --source-db does.

    A stored key that differs from its entry is kept, and the entry is refused, unless you pass --replace. Keys are
    written individually, so an import is not a transaction. Rerunning the command resumes an interrupted import.

    The file of `fastkv site rejoin` restores the keys that a promotion has lost, also over their older values. Keys
    that the promoted site has written or deleted since are refused, and all of them are listed.

    Stored keys that are not in the source are kept, such as a list that Redis has emptied since the last import.
    --delete deletes them after the import, unless they have a lease. It covers the selected database. If none is
    selected, it covers all databases for a Redis source, and for any other the databases that occur in FILE.

    --follow moves a running Redis in: it loads a snapshot into empty databases, and then applies each change
    exactly once. It resumes after a broken connection, and when it is run again. It stops if Redis has lost changes
    that fastkv has. Finish with --cutover, which leaves Redis' writers paused, and then point the clients at fastkv.
    Until then, keys expire only when Redis deletes them. The cutover also pauses the replicas, and keeps Sentinels from
    failing over. Their password is read from FASTKV_SENTINEL_PASSWORD.

    Exit status: 0 nothing was refused, 1 the source, some entries or some deletions were refused.

    \b
    Example:
      fastkv import settings.csv --dry-run
      fastkv import consul.json
      fastkv import redis://localhost:6379
      fastkv import redis://localhost:6379 --replace --delete --dry-run
      fastkv import dump.rdb --source-db 1 --db 5
      fastkv import redis://localhost:6379 --follow
    """
    click.get_current_context().with_resource(_rare_garbage_collection())
    if primary_only and not cutover:
        raise click.UsageError("--primary-only requires --cutover")
    if follow or cutover or detach:
        _check_follow_options("--detach" if detach else "--cutover" if cutover else "--follow", file)
        with exit_on_error(as_json=as_json):
            _check_target(endpoints, timeout_s)
            choice = DatabaseChoice(source_db, selected_db())
            follow_redis(
                str(file), choice, endpoints, timeout_s,
                cutover=cutover, detach=detach, primary_only=primary_only, partial=partial, replace=may_replace,
                as_json=as_json,
            )  # fmt: skip
        return
    if lease_ttl_s is not None and leased != "expire":
        raise click.UsageError(f"--lease-ttl cannot be combined with --leased {leased}")
    prefix = _prefix_to_delete(delete_prefix, delete=delete, partial=partial)
    policy = Policy(dry_run, may_replace, leased, lease_ttl_s, assume_new=assume_new)
    outcome, choice = ImportSummary(), DatabaseChoice(source_db, selected_db(), may_be_empty=prefix is not None)
    with (
        exit_on_error(as_json=as_json),
        _read(file, kind, encoding, timeout_s, choice, outcome.notes, header=header, partial=partial) as source,
        progress_bar("import", quiet=as_json) as report,
        resp_client(endpoints, timeout_s) as resp,
    ):
        _check_target(endpoints, timeout_s)
        if source.divergence is not None:
            if prefix is not None:
                raise BadImportError(f"{file} has only the keys that a promotion has lost, so no other may be deleted")
            outcome.max_refused, partial = source.total + len(source.libraries), True
            if _is_promoted_site(source.divergence, endpoints, timeout_s):
                policy = replace(policy, divergence=source.divergence)
            else:
                outcome.notes.append(f"{file} was not saved for this cluster, so it is imported like any other file")
        elif assume_new:
            raise BadImportError(f"--assume-new applies only to a file of `fastkv site rejoin`, which {file} is not")
        if source.shard:
            only = f"{file} has only the keys of shard {source.shard!r}"
            if prefix is not None:
                raise BadImportError(f"{only}, so deleting the other keys would lose those of the other shards")
            outcome.notes.append(f"{only}; import the file of every shard")
            partial = True

        async def run() -> None:
            async with async_client(endpoints, timeout=timeout_s) as kv, AsyncExitStack() as others:

                @cache
                def client_of(db: int) -> AsyncClient:
                    if db == (choice.target or 0):
                        return kv
                    other = async_client(endpoints, timeout=timeout_s, db=db)
                    others.push_async_callback(other.close)
                    return other

                keys = SourceKeys()
                entries = keys.record(source.entries)
                await store(client_of, resp, entries, outcome, report, source.total, policy)
                extra = ExtraKeys(kv, client_of, keys, outcome)
                databases = sorted(keys.databases) if source.databases is None else source.databases
                if prefix is not None:
                    await extra.delete(databases, prefix, dry_run=dry_run)
                elif (source.is_redis or keys.has_collections) and not partial:     # other files usually add keys
                    await extra.report(databases)

        try:
            asyncio.run(run())
            for refused in load_libraries(endpoints, timeout_s, source.libraries, policy):
                outcome.refuse(refused)
        except (FastKVError, KeyboardInterrupt):
            if outcome.total:
                left = f"stopped after {outcome.total:,} of {source.total:,} entries"
                click.echo(f"{left}; rerun the command to resume", err=True)
            raise
    _print_summary(outcome, policy, deletes=prefix is not None, as_json=as_json)
    sys.exit(Exit.FAILED if outcome.counts["refused"] else Exit.DONE)


@contextmanager
def _rare_garbage_collection() -> Iterator[None]:
    """Let a batch's objects be freed before the collector has visited them several times."""
    thresholds = gc.get_threshold()
    gc.set_threshold(GARBAGE_THRESHOLD)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def _check_target(endpoints: str, timeout_s: float) -> None:
    """Raise an error if the endpoints belong to separate clusters, or only to a standby, which holds requests."""
    found = require_related(endpoints, timeout_s)
    if found and all(each.is_standby for each in found):
        raise ChangeRefused(f"cluster {found[0].cluster!r} is the standby of a split: pass a shard that serves")


def _is_promoted_site(divergence: Divergence, endpoints: str, timeout_s: float) -> bool:
    """Return whether the cluster, or one of its shards, continues the history that a file of lost keys refers to."""
    with closing(each_shard(endpoints, timeout_s, b"")) as shards:
        for kv, _ in shards:
            status = kv.status()
            if status["cluster"] == divergence.cluster and divergence.founding in ("", status.get("founding")):
                return kv.commit(Transaction()).revision >= divergence.first_revision
    return False


def _check_follow_options(flag: str, file: Path | str) -> None:
    """Raise UsageError unless the source is a server, and all given options apply to following it."""
    if not isinstance(file, str):
        raise click.UsageError(f"{flag} requires the URL of a running Redis, such as redis://localhost:6379")
    context = click.get_current_context()
    excluded = COPY_OPTIONS | ({"follow", "cutover", "may_replace"} if flag == "--detach" else set())
    for option in context.command.params:
        if option.name in excluded and context.get_parameter_source(option.name) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{flag} cannot be combined with {option.opts[0]}")


def _prefix_to_delete(prefix: str | None, *, delete: bool, partial: bool) -> bytes | None:
    """Return the prefix of the keys that may be deleted, or None if none may."""
    if prefix is None and not delete:
        return None
    if prefix == "":
        raise click.UsageError("--delete-prefix must not be empty; --delete covers all keys")
    if partial:
        raise click.UsageError("--allow-partial cannot be combined with deletion, which would delete the other parts")
    return argument_bytes(prefix or "")


@contextmanager
def _read(
    file: Path | str,
    kind: Format,
    encoding: str | None,
    timeout_s: float,
    choice: DatabaseChoice,
    notes: list[str],
    *,
    header: bool | None,
    partial: bool,
) -> Iterator[_Selection]:
    """Yield the selected entries of the source. `notes` receives warnings about whatever else it has."""
    if isinstance(file, str):
        yield _read_server(RedisSource(file, timeout_s), choice, notes, partial=partial)
        return
    append_only.check_name(file, partial=partial)
    with _open_seekable(file) as source:
        found: list[bytes] = []
        if kind == "auto" and is_rdb(source):
            fields: dict[bytes, bytes] = {}
            checked = read_rdb(
                source, verify=True, partial=partial, notes=notes, on_library=found.append, fields=fields
            )
            total = choice.count(checked)
            if str(file) != "-" and (log := append_only.newer_log(file)):
                stale = f"{file} may lack the latest writes, because {log} is newer. {append_only.REMEDY}"
                if not partial:
                    raise incomplete(stale)
                notes.append(stale)
            selection = _from_redis(total, read_rdb(source, verify=False, partial=partial), choice, found)
            shard = fields.get(SHARD_FIELD, b"").decode(errors="replace")
            yield selection._replace(shard=shard, divergence=find_divergence(fields))
            return
        strict = replace(choice, may_be_empty=False)        # only Redis' files are known to have every database

        def read(on_library: Callable[[bytes], object] = lambda source: None) -> Generator[Entry | Refused]:
            with open_text(source, encoding) as text:
                for entry in read_entries(text, kind, header=header, partial=partial):
                    if isinstance(entry, Entry) and entry.type == LIBRARY_TYPE:
                        on_library(entry.value)
                    else:
                        yield entry

        repeated = RepeatedKeys()
        try:
            total = strict.count(repeated.record(read(found.append)))
        except BadImportError as error:
            if name := UNSUPPORTED_SUFFIXES.get(file.suffix.lower()):
                raise BadImportError(f"import does not read {name}: convert {file} to JSON or CSV ({error})") from None
            raise
        repeated.locate(read())
        with closing(read()) as entries:
            covered = None if choice.only is None else [choice.only]
            yield _Selection(total, choice.apply(repeated.mark(entries)), covered, is_redis=False, libraries=found)


def _read_server(redis: RedisSource, choice: DatabaseChoice, notes: list[str], *, partial: bool) -> _Selection:
    """Select the entries of a running Redis."""
    if not partial:
        redis.check_complete()
    if redis.url_db is not None:
        choice = choose_for_url(choice, redis.url_db)
    databases = _redis_databases(redis, choice)
    if databases is None:
        if not partial:
            raise incomplete("Redis does not let this user list its databases; allow INFO, or pass --source-db")
        notes.append("only database 0 is read, because Redis does not let this user list the others")
        databases, choice = [0], replace(choice, source=0)
    if (libraries := redis.libraries()) is None:
        if not partial and choice.source is None:
            raise incomplete(
                "Redis does not let this user list its function libraries; allow FUNCTION LIST, or import only "
                "keys with --source-db"
            )
        notes.append("function libraries are not imported, and Redis does not let this user check for any")
    notes.extend(filter(None, [describe_users_left(redis)]))
    return _from_redis(redis.count(databases), redis.entries(databases), choice, libraries or [])


def _from_redis(
    total: int, entries: Iterable[Entry | Refused], choice: DatabaseChoice, libraries: Sequence[bytes]
) -> _Selection:
    """Select the entries of a Redis. A database that it does not list is empty, not left out."""
    databases = ALL_DATABASES if choice.only is None else [choice.only]
    return _Selection(total, choice.apply(entries), databases, is_redis=True, libraries=libraries)


def _redis_databases(redis: RedisSource, choice: DatabaseChoice) -> list[int] | None:
    """Return the databases to read from a Redis server, or None if they cannot be listed."""
    if choice.source is not None:
        return [choice.source]
    databases = redis.databases()
    choice.check(databases or ())
    return databases


def _open_seekable(file: Path) -> BinaryIO:
    """Open the file, or copy standard input to a temporary file, so that it can be read twice."""
    if str(file) != "-":
        return file.open("rb")
    copy = tempfile.TemporaryFile()     # noqa: SIM115 - closed by who reads it
    shutil.copyfileobj(sys.stdin.buffer, copy)
    return copy


def _print_summary(outcome: ImportSummary, policy: Policy, *, deletes: bool, as_json: bool) -> None:
    dry_run = policy.dry_run
    counts = {name: outcome.counts[name] for name in ("new", "replaced", "unchanged", "refused", "skipped")}
    if as_json:
        errors = [{"line": refused.line, "error": refused.cause} for refused in outcome.refused]
        warnings = [{"entries": count, "warning": text} for text, count in outcome.warnings.items()]
        warnings += [{"entries": 0, "warning": note} for note in outcome.notes]
        counts |= {"deleted": outcome.deleted, "extra": outcome.extra}
        keys = [{"db": each.db, **as_fields("key", each.key)} for each in outcome.refused if each.key is not None]
        listed = {"refused_keys": keys} if policy.divergence else {}
        print_json({**counts, "errors": errors, "warnings": warnings, "dry_run": dry_run, **listed})
        return
    for text, count in outcome.warnings.items():
        click.echo(f"warning: {count:,} {'entry' if count == 1 else 'entries'}: {text}", err=True)
    for note in outcome.notes:
        click.echo(f"warning: {note}", err=True)
    for refused in outcome.refused:
        click.echo(f"line {refused.line}: {refused.cause}" if refused.line else refused.cause, err=True)
    if counts["refused"] > len(outcome.refused):
        click.echo(f"and {counts['refused'] - len(outcome.refused):,} more", err=True)
    summary = ", ".join(f"{number:,} {name}" for name, number in counts.items() if number or name != "skipped")
    summary += f", {outcome.deleted:,} deleted" if deletes else ""
    click.echo(f"{summary}{'; nothing was written' if dry_run else ''}")
