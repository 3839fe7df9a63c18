"""`fastkv inspect raft`: shows the Raft log of running nodes or of a stopped node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from fastkv.cli.inspect.formatting import run_or_repeat, shortened, text_of, watch_option
from fastkv.cli.installation import require_server
from fastkv.cli.options import NonEmptyPath, endpoints_option, json_option, timeout_option
from fastkv.cli.output import Exit, exit_on_error, print_json, print_table
from fastkv.cli.stages import show_stages
from fastkv.errors import FastKVError
from fastkv.wire.client import LOG_ENTRIES, MAX_LOG_ENTRIES

HEADINGS = ("index", "term", "kind", "bytes", "key", "")


@click.command()
@click.option("--first", type=click.IntRange(min=1), help="The first log index to show. [default: the newest entries]")
@click.option("--limit", type=click.IntRange(1, MAX_LOG_ENTRIES), default=LOG_ENTRIES, show_default=True,
              help="The maximum number of entries to show.")  # fmt: skip
@click.option(
    "--data-dir", type=NonEmptyPath(file_okay=False), metavar="DIR",
    help="Read a stopped node's own directory, such as data/node-1, instead of using --endpoints.",
)  # fmt: skip
@endpoints_option
@timeout_option
@watch_option
@json_option
def raft(
    first: int | None, limit: int, data_dir: Path | None, endpoints: str, timeout_s: float, every_s: float | None,
    as_json: bool,
) -> None:
    """Show each node's Raft log: index, term, kind, size and key.

    With a single endpoint, only that node is shown. Exit status 4 if a node is unreachable.

    \b
    Example:
      fastkv inspect raft
      fastkv inspect raft --first 1000 --limit 100
      fastkv inspect raft --data-dir data/cluster/node-1
    """

    def show_once() -> Exit:
        with exit_on_error(as_json=as_json):
            start = first or 0
            logs = (
                _offline(data_dir, start, limit, as_json) if data_dir else _online(endpoints, timeout_s, start, limit)
            )
        if as_json:
            print_json({"logs": logs})
        else:
            for log in logs:
                _show(log)
        return Exit.UNREACHABLE if any("error" in log for log in logs) else Exit.DONE

    run_or_repeat(show_once, every_s)


def _online(endpoints: str, timeout_s: float, first: int, limit: int) -> list[dict[str, Any]]:
    from fastkv.cli.node_status import member_statuses, query_endpoints

    if "," in endpoints:
        endpoints = ",".join(member_statuses(endpoints, timeout_s))
    results = query_endpoints(endpoints, timeout_s, lambda client: client.log(first, limit))
    return [
        {"address": endpoint, "error": str(result), "code": result.code}
        if isinstance(result, FastKVError)
        else {"address": endpoint, **result}
        for endpoint, result in results.items()
    ]


def _offline(directory: Path, first: int, limit: int, as_json: bool) -> list[dict[str, Any]]:
    require_server("--data-dir")
    from fastkv.offline.wal_dump import read_log

    return [read_log(directory, first, limit, show_stages(quiet=as_json))]


def _show(log: dict[str, Any]) -> None:
    if "error" in log:
        click.echo(f"{log['address']}: {log['error']}", err=True)
        return
    where = log.get("address") or log["directory"]
    known = [f"{name} {log[field]:,}" for name, field in (
        ("durable to", "durable_index"), ("committed to", "commit_index"), ("applied to", "applied_index"),
    ) if log.get(field) is not None]
    click.echo(f"{log['node']} ({where}): entries {log['first_index']:,} to {log['last_index']:,}, term {log['term']}, "
               f"{', '.join(known)}")
    print_table(HEADINGS, [(_cells(entry, log), None) for entry in log["entries"]])


def _cells(entry: dict[str, Any], log: dict[str, Any]) -> list[str]:
    key = shortened(text_of(entry, "key"))
    notes = [f"database {entry['db']}"] if "db" in entry else []
    if entry.get("keys", 0) > 1:
        notes.append(f"{entry['keys']:,} keys")
    if "if_revision" in entry:
        notes.append(f"only at revision {entry['if_revision']}")
    if log.get("commit_index") is not None and entry["index"] > log["commit_index"]:
        notes.append("not committed")
    return [f"{entry['index']:,}", str(entry["term"]), entry["kind"], f"{entry['bytes']:,}", key, "  ".join(notes)]
