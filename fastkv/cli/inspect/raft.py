"""`fastkv inspect raft`: shows the Raft log of running nodes or of a stopped node."""

from functools import partial
from pathlib import Path
from typing import Any

import click

from fastkv.cli.inspect.formatting import run_or_repeat, shortened, text_of, watch_option
from fastkv.cli.installation import require_server
from fastkv.cli.node_report import report_nodes
from fastkv.cli.options import NonEmptyPath, endpoints_option, json_option, timeout_option
from fastkv.cli.output import Exit, exit_on_error, print_json, print_table
from fastkv.cli.scope import Scope, shard_scope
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
@shard_scope(Scope.ONE)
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
    if data_dir is not None:
        if click.get_current_context().meta["fastkv.shard"] is not None:
            raise click.UsageError("--data-dir and --shard are mutually exclusive")
        show_once = partial(_report_offline, data_dir, first or 0, limit, as_json)
    else:
        collect = partial(_read_online, timeout_s=timeout_s, first=first or 0, limit=limit)
        show_once = partial(report_nodes, endpoints, timeout_s, collect, _show_all, _exit_status, as_json=as_json)
    run_or_repeat(show_once, every_s)


def _exit_status(view: dict[str, Any]) -> Exit:
    return Exit.UNREACHABLE if any("error" in log for log in view["logs"]) else Exit.DONE


def _read_online(endpoints: str, timeout_s: float, first: int, limit: int) -> dict[str, Any]:
    from fastkv.cli.node_status import member_statuses, query_endpoints

    if "," in endpoints:
        endpoints = ",".join(member_statuses(endpoints, timeout_s))
    results = query_endpoints(endpoints, timeout_s, lambda client: client.log(first, limit))
    logs = [
        {"address": endpoint, "error": str(result), "code": result.code}
        if isinstance(result, FastKVError)
        else {"address": endpoint, **result}
        for endpoint, result in results.items()
    ]
    return {"logs": logs}


def _report_offline(directory: Path, first: int, limit: int, as_json: bool) -> Exit:
    require_server("--data-dir")
    from fastkv.offline.wal_dump import read_log

    with exit_on_error(as_json=as_json):
        log = read_log(directory, first, limit, show_stages(quiet=as_json))
    if as_json:
        print_json({"logs": [log]})
    else:
        _show(log)
    return Exit.DONE


def _show_all(view: dict[str, Any]) -> None:
    for log in view["logs"]:
        _show(log)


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
