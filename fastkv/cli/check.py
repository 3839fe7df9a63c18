"""`fastkv check` and `fastkv repair`: verify and repair a stopped node's data directory."""

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from fastkv.cli.installation import require_server
from fastkv.cli.options import NonEmptyPath, check_endpoints, config_option, json_option, timeout_option, tls_options
from fastkv.cli.output import Exit, exit_on_error, fail, print_json
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.stages import Stage, show_stages
from fastkv.config import load_config
from fastkv.errors import ConfigError, DirectoryInUse, NoDataDirectory, NotReadable
from fastkv.wire.members import MemberStatus

directory_argument = click.argument("directory", type=NonEmptyPath(file_okay=False))


@click.command()
@directory_argument
@config_option
@json_option
@shard_scope(Scope.NO_CLUSTER)
def check(directory: Path, config: Path | None, as_json: bool) -> None:
    """Check a stopped node's data DIRECTORY for corruption.

    Reads every log record, store page and snapshot, and verifies their checksums and the state hash. Prints a summary
    and any corruption found, and changes nothing. If the node is configured with `storage.engine: postgres`, its
    PostgreSQL tables are verified too. An older copy of the directory is intact too: only the other nodes can tell
    that it was reverted, when the node starts.

    Exit status: 0 intact, 1 corrupt or PostgreSQL is unreachable, 2 DIRECTORY is not a data directory, is unreadable,
    or is in use.

    \b
    Example:
      fastkv check data/cluster/node-2
    """
    require_server()
    from fastkv.offline.report import examine

    stage = show_stages(quiet=as_json)
    with exit_on_error(as_json=as_json), _directory_errors(as_json):
        report = examine(directory, stage)
        tables = report["postgres"] = _tables(report["identity"], config, stage)
    problem = tables and tables["problem"]
    if as_json:
        print_json(report)
    else:
        _show(report)
        if not (problem and report["whole"]):
            _show_corruption(report)
    sys.exit(Exit.DONE if report["whole"] and not problem else Exit.FAILED)


def _tables(identity: dict[str, Any] | None, config: Path | None, stage: Stage) -> dict[str, Any] | None:
    """Verify the node's PostgreSQL tables. Return None for another engine, or if the node's identity is unknown."""
    from fastkv.offline import postgres

    if not identity or "disk" not in identity:
        return None
    try:
        settings = load_config(config, os.environ, {"node_id": identity["node_id"]})
    except ConfigError:
        if config is None:      # the environment may configure another node
            return None
        raise
    if settings.storage.engine != "postgres":
        return None
    with stage("checking the tables"):
        return postgres.examine(settings, identity["disk"])


@click.command()
@directory_argument
@click.option("--yes", is_flag=True, help="Do not prompt for confirmation.")
@click.option(
    "--endpoints",
    callback=lambda context, parameter, value: value and check_endpoints(context, parameter, value),
    metavar="HOST:PORT,…",
    help="Binary protocol addresses of the other nodes, used to remove and re-add this member if necessary. "
    "FASTKV_ENDPOINTS does not apply, because this option changes the membership.",
)
@tls_options
@timeout_option
@json_option
@shard_scope(Scope.ONE)
def repair(directory: Path, yes: bool, endpoints: str | None, timeout_s: float, as_json: bool) -> None:
    """Quarantine corrupt files in DIRECTORY so that the node can recover.

    Stop the node first. Nothing is deleted: corrupt files are moved to DIRECTORY/damaged-DATE. A corrupt store is
    rebuilt from the log or fetched from another member. A node with a corrupt log may have lost votes and writes that
    it acknowledged, so it must be removed from the cluster and added as a new member. Pass --endpoints to do that
    automatically.

    Exit status: 0 done, 1 failed, 2 DIRECTORY is not a data directory or is in use, or the repair was not confirmed.

    \b
    Example:
      fastkv repair data/cluster/node-2
      fastkv repair data/cluster/node-2 --yes --endpoints localhost:9001,localhost:9003
    """
    require_server()
    from fastkv.cli.client_factory import client_tls
    from fastkv.offline.report import repair as repair_directory

    if endpoints:
        client_tls()        # report an invalid certificate before any file is moved

    def decide(report: dict[str, Any]) -> bool:
        if not as_json:
            _show_corruption(report)
        refused = report["repair"]["refused"]
        if refused:
            fail(refused, "CANNOT_REPAIR", Exit.FAILED, as_json=as_json)
        if report["repair"]["new_member"] and endpoints:
            _own_endpoints(report, endpoints, timeout_s)        # report another shard before any file is moved
        if yes:
            return True
        if as_json or not sys.stdin.isatty():
            fail("nothing was changed: pass --yes to confirm", "NOT_CONFIRMED", Exit.USAGE, as_json=as_json)
        return click.confirm("Quarantine these files?")

    with exit_on_error(as_json=as_json), _directory_errors(as_json):
        try:
            report = repair_directory(directory, decide, show_stages(quiet=as_json))
        except OSError as error:
            fail(f"cannot quarantine the files: {error}", "STORAGE_ERROR", Exit.FAILED, as_json=as_json)
        done = report["whole"] or "set_aside_in" in report
        if done and report["repair"]["new_member"] and endpoints:
            report["added"] = _replace_member(report, endpoints, timeout_s)
    if as_json:
        print_json(report)
    else:
        _show_repaired(report, added=bool(report.get("added")))
    sys.exit(Exit.DONE if done else Exit.USAGE)


def _cluster_of(report: dict[str, Any]) -> str:
    return str((report["identity"] or {}).get("cluster", ""))


def _own_endpoints(report: dict[str, Any], endpoints: str, timeout_s: float) -> str:
    """Return the endpoints of the directory's shard. Other shards may have healthy members with the same ID."""
    from fastkv.cli.shard_choice import select_shard

    own = _cluster_of(report)
    choice = select_shard(endpoints, timeout_s, cluster=own, must_answer=False)
    if own and choice.name not in ("", own):
        raise click.UsageError(f"{report['path']} belongs to shard {own}, not {choice.name}: pass --shard {own}")
    return choice.endpoints


def _replace_member(report: dict[str, Any], endpoints: str, timeout_s: float) -> list[MemberStatus]:
    """Remove the node from its cluster, add it as a new member, and return the resulting members."""
    from fastkv.cli.client_factory import connect
    from fastkv.cli.member_replacement import replace_member

    node_id = (report["identity"] or {}).get("node_id", "")
    with connect(_own_endpoints(report, endpoints, timeout_s), timeout=timeout_s, cluster=_cluster_of(report)) as kv:
        return replace_member(kv, node_id, timeout_s)


def _show(report: dict[str, Any]) -> None:
    identity, log, store = report["identity"], report["log"], report["store"]
    owner = "{node_id} of cluster {cluster}, disk {disk}".format(**identity) if identity else "unknown"
    _line("node", owner)
    for member in report["members"]:
        _line("member", f"{member['id']}, {member['role']}, {member['raft']}")
    voted = f", voted for {log['vote']}" if log["vote"] else ""
    _line("log", f"entries {log['base_index'] + 1} to {log['last_index']}, term {log['term']}{voted}")
    for segment in log["segments"]:
        contents = "entries {first_index} to {last_index} of terms {first_term} to {last_term}".format(**segment)
        contents = f"{segment['records']} records, {contents if segment['first_index'] else 'no entries'}"
        text = contents if segment["begun"] else "not initialized"
        _line("", f"{segment['file']}: {segment['bytes']:,} bytes, {text}")
    if log["torn"]:
        _line("", f"{log['torn']['file']} at byte {log['torn']['offset']}: {log['torn']['means']}")
    checked = "content checked" if store["content_checked"] else "content not checked"
    applied = f"applied up to entry {store['applied_index']} of term {store['applied_term']}"
    _line("store", f"{applied}, {store['keys']:,} keys")
    _line("", f"{store['file']}: {store['bytes']:,} bytes, state hash {store['state_hash']}, {checked}")
    if store["awaits_snapshot"]:
        _line("", "quarantined by a repair; the node will fetch a snapshot when it starts")
    for copy in report["snapshots"]:
        _line("snapshot", f"{copy['file']}: entry {copy['applied_index']}, {copy['bytes']:,} bytes, {copy['state']}")
    if tables := report["postgres"]:
        contents = "schema {schema} at {place}: applied up to entry {applied_index}, {keys:,} keys, content checked"
        _line("postgres", tables["problem"] or contents.format(**tables), fg="red" if tables["problem"] else None)


def _show_corruption(report: dict[str, Any]) -> None:
    for damage in report["damages"]:
        _line("CORRUPT", f"{damage['file']} at byte {damage['offset']}: {damage['what']}", fg="red")
        _line("", f"{damage['means']}")
    if report["whole"]:
        _line("intact", "no corruption found", fg="green")
        return
    planned = report["repair"]
    if planned["refused"]:
        _line("repair", planned["refused"])
        return
    _line("repair", f"`fastkv repair {report['path']}` quarantines {', '.join(planned['set_aside'])}; then")
    _line("", planned["then"])


def _show_repaired(report: dict[str, Any], *, added: bool) -> None:
    if report["whole"]:
        _line("intact", "nothing to repair", fg="green")
        return
    if "set_aside_in" not in report:
        _line("repair", "nothing was changed")
        return
    _line("done", f"corrupt files were moved to {report['set_aside_in']}", fg="green")
    if not report["repair"]["new_member"] or added:
        _line("next", "start the node" + ("; it has been removed, and added as a new member" if added else ""))
        return
    node_id = (report["identity"] or {}).get("node_id", "NODE_ID")
    _line("next", f"replace the member in cluster {_cluster_of(report) or 'NAME'}, and start the node:")
    _line("", f"fastkv member replace {node_id}")


def _line(heading: str, text: str, fg: str | None = None) -> None:
    click.echo(f"{click.style(f'{heading:<10}', fg=fg, bold=fg is not None)}{text}")


@contextlib.contextmanager
def _directory_errors(as_json: bool) -> Iterator[None]:
    """Exit with a usage error if the data directory is missing, unreadable or in use."""
    try:
        yield
    except (DirectoryInUse, NoDataDirectory, NotReadable) as error:
        fail(str(error), error.code, Exit.USAGE, as_json=as_json)
