"""`fastkv inspect usage`: what fills the store."""

import heapq
from collections.abc import Iterator
from operator import itemgetter

import click

from fastkv.cli.client_factory import selected_db
from fastkv.cli.inspect.activity import Row, limit_option
from fastkv.cli.inspect.formatting import text_of
from fastkv.cli.options import cluster_options, db_option
from fastkv.cli.output import (
    argument_bytes,
    as_fields,
    exit_on_error,
    format_size,
    print_json,
    print_table,
    progress_bar,
)
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard_choice import connect_to_shard
from fastkv.client import Client

MAX_PREFIXES = 10_000
"""Beyond this number, the smallest prefixes so far are dropped."""
BY_SIZE = itemgetter("bytes")


@click.command()
@click.argument("prefix", default="")
@db_option("Measure only this database. [default: all]")
@limit_option(1000)
@cluster_options
@shard_scope(Scope.ONE)
def usage(prefix: str, limit: int, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Show the live bytes by database and by the next part of the keys after PREFIX, and the biggest keys.

    It reads every key with the prefix on one node, but not the elements of collections.

    \b
    Example:
      fastkv inspect usage
      fastkv inspect usage bull: --db 1
    """
    databases: dict[int, Row] = {}
    prefixes: dict[tuple[int, str], Row] = {}
    biggest: list[Row] = []
    db = selected_db()
    with (
        exit_on_error(as_json=as_json),
        connect_to_shard(endpoints, timeout_s) as kv,
        progress_bar("keys", quiet=as_json) as report,
    ):
        for number, part in _parts(kv, db, {**as_fields("prefix", argument_bytes(prefix)), "limit": limit}):
            empty = {"db": number, "keys": 0, "bytes": 0}
            for row in part["prefixes"]:
                _add(databases.setdefault(number, dict(empty)), row)
                _add(prefixes.setdefault((number, text_of(row, "prefix")), row | empty), row)
            if len(prefixes) > 2 * MAX_PREFIXES:
                prefixes = dict(heapq.nlargest(MAX_PREFIXES, prefixes.items(), lambda item: BY_SIZE(item[1])))
            biggest = heapq.nlargest(limit, [*biggest, *({"db": number, **row} for row in part["biggest"])], BY_SIZE)
            report(sum(each["keys"] for each in databases.values()), None)
    largest = heapq.nlargest(limit, prefixes.values(), BY_SIZE)
    if as_json:
        print_json({"databases": list(databases.values()), "prefixes": largest, "biggest": biggest})
        return
    print_table(["DB", "LIVE", "KEYS"], [(_cells(row, "keys"), None) for row in databases.values()])
    click.echo()
    rows = [([*_cells(row, "keys"), _name(row, argument_bytes(prefix))], None) for row in largest]
    print_table(["DB", "LIVE", "KEYS", "PREFIX"], rows)
    click.echo()
    rows = [([*_cells(row, "length"), row["type"], text_of(row, "key")], None) for row in biggest]
    print_table(["DB", "LIVE", "LENGTH", "TYPE", "KEY"], rows)


def _parts(kv: Client, db: int | None, request: Row) -> Iterator[tuple[int, Row]]:
    """Yield each part of each database."""
    in_use = map(int, kv.admin({"do": "quotas"})["databases"])      # this also lets the node catch up
    for number in in_use if db is None else [db]:
        start: Row = {"start": ""}
        while start:
            part = kv.admin({"do": "usage", "db": number, **request, **start})
            yield number, part
            start = {name.replace("next", "start"): key for name, key in part.items() if name.startswith("next")}


def _add(total: Row, row: Row) -> None:
    total["keys"] += row["keys"]
    total["bytes"] += row["bytes"]


def _cells(row: Row, count: str) -> list[str]:
    return [str(row["db"]), format_size(row["bytes"]), f"{row[count]:,}"]


def _name(row: Row, prefix: bytes) -> str:
    return "(other keys)" if as_fields("prefix", prefix).items() <= row.items() else text_of(row, "prefix")
