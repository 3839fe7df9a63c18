"""`fastkv inspect hotkeys`, `slowlog` and `clients`: what the clients of all nodes and APIs are doing."""

import time
from collections.abc import Callable, Mapping
from typing import Any

import click

from fastkv.cli.inspect.formatting import text_of
from fastkv.cli.options import Quantity, cluster_options
from fastkv.cli.output import exit_on_error, format_size, print_json, print_table, warn_of_missing
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard_choice import connect_to_shard

REQUEST_CHARS = 160

Row = dict[str, Any]
Columns = Mapping[str, Callable[[Row], str]]


def limit_option(maximum: int) -> Callable[..., Any]:
    """Return the option for the length of a report."""
    return click.option(
        "--limit", type=click.IntRange(1, maximum), default=20, show_default=True, metavar="N", help="Rows to show."
    )


def _plain(name: str, unit: str = "") -> Callable[[Row], str]:
    return lambda row: "-" if row.get(name, "") == "" else f"{row[name]}{unit}"


def _describe_request(row: Row) -> str:
    text = " ".join(row["words"])
    script = f"  -- {row['script']}" if "script" in row else ""
    return text[:REQUEST_CHARS] + "…" * (len(text) > REQUEST_CHARS) + script


CLIENT_COLUMNS = {name.upper(): _plain(name) for name in ("node", "api", "address", "user", "name")}


@click.command(name="hotkeys")
@click.option(
    "--seconds", type=Quantity("s", 1, 60), default=2, show_default=True, metavar="N", help="How long to count."
)
@limit_option(100)
@cluster_options
@shard_scope(Scope.ONE)
def hot_keys(seconds: int, limit: int, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Count reads and writes for a few seconds, and show the keys that have the most.

    \b
    Example:
      fastkv inspect hotkeys --seconds 10
    """
    columns: Columns = {
        "READS/S": _plain("reads_per_s"), "WRITES/S": _plain("writes_per_s"), "DB": _plain("db"),
        "KEY": lambda row: text_of(row, "key"),
    }  # fmt: skip
    _show({"do": "hotkeys", "seconds": seconds, "limit": limit}, "keys", columns, endpoints, timeout_s, as_json)


@click.command(name="slowlog")
@limit_option(1000)
@cluster_options
@shard_scope(Scope.ONE)
def slow_log(limit: int, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Show the slowest recent requests of all APIs, with their clients and scripts.

    \b
    Example:
      fastkv inspect slowlog --limit 5
    """
    columns: Columns = {
        "TIME": lambda row: time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(row["time"])),
        "TOOK": lambda row: f"{row['duration_us'] / 1000:,.1f} ms",
        **CLIENT_COLUMNS,
        "REQUEST": _describe_request,
    }
    _show({"do": "slowlog", "limit": limit}, "entries", columns, endpoints, timeout_s, as_json)


@click.command()
@limit_option(1000)
@cluster_options
@shard_scope(Scope.ONE)
def clients(limit: int, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """List the connections of all APIs: first those that buffer the most, then the most recently active.

    \b
    Example:
      fastkv inspect clients --limit 100
    """
    columns: Columns = {
        **CLIENT_COLUMNS, "AGE": _plain("age_s", " s"), "IDLE": _plain("idle_s", " s"),
        "BUFFERED": lambda row: format_size(row["buffered_bytes"]),
        "MEMORY": lambda row: format_size(row.get("memory_bytes") or row["buffered_bytes"]),
        "COMMAND": _plain("command"),
    }  # fmt: skip
    _show({"do": "clients", "limit": limit}, "clients", columns, endpoints, timeout_s, as_json)


def _show(request: Row, name: str, columns: Columns, endpoints: str, timeout_s: float, as_json: bool) -> None:
    with exit_on_error(as_json=as_json), connect_to_shard(endpoints, timeout_s) as kv:
        response = kv.admin(request, timeout=timeout_s + request.get("seconds", 0))
    if as_json:
        print_json(response)
        return
    print_table(list(columns), [([cell(row) for cell in columns.values()], None) for row in response[name]])
    if response.get("count", 0) > len(response[name]):
        click.echo(f"{len(response[name]):,} of {response['count']:,}; --limit shows more")
    warn_of_missing(response)
