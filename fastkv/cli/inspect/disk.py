"""`fastkv inspect disk`: measures fsync latency and recommends Raft timeouts."""

from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from fastkv.cli.installation import require_server
from fastkv.cli.options import NonEmptyPath, Seconds, json_option
from fastkv.cli.output import Exit, fail, print_json
from fastkv.cli.scope import Scope, shard_scope

if TYPE_CHECKING:
    from fastkv.offline.disk_benchmark import SyncLatency


@click.command()
@click.argument("directory", type=NonEmptyPath(file_okay=False, exists=True, writable=True))
@click.option("--seconds", type=Seconds(min=0.1, max=3600), default=10.0, show_default=True,
              help="Duration of the measurement.")  # fmt: skip
@json_option
@shard_scope(Scope.NO_CLUSTER)
def disk(directory: Path, seconds: float, as_json: bool) -> None:
    """Measure fsync latency in DIRECTORY and recommend Raft timeouts.

    Appends and syncs 4 KiB at a time, as a node's log does: first alone, then during a simulated checkpoint. Uses 80
    MiB of temporary files. Other disk activity affects the result, so run this under peak load.

    \b
    Example:
      fastkv inspect disk /var/lib/fastkv
    """
    require_server()
    from fastkv.offline.disk_benchmark import benchmark_disk

    try:
        found = benchmark_disk(directory, seconds)
    except OSError as error:
        fail(f"cannot measure the disk of {directory}: {error}", "STORAGE_ERROR", Exit.FAILED, as_json=as_json)
    settings = {
        "raft.election_timeout_ms": found.election_timeout_ms,
        "raft.heartbeat_timeout_ms": found.heartbeat_timeout_ms,
    }
    if as_json:
        print_json({"path": str(directory), **asdict(found), "settings": settings})
        return
    _show("idle", found.alone)
    _show("busy", found.beside_writes)
    click.echo(f"{'':<10}with {found.written_bytes_per_second / 1e6:,.0f} MB/s of concurrent writes")
    for name, value in settings.items():
        click.echo(f"{'suggested' if 'election' in name else '':<10}{name}: {value}")


def _show(when: str, syncs: SyncLatency) -> None:
    percentiles = f"p50 {syncs.p50_ms:.2f} ms, p99 {syncs.p99_ms:.2f} ms"
    click.echo(f"{when:<10}{syncs.count:,} syncs: {percentiles}, max {syncs.slowest_ms:.1f} ms")
