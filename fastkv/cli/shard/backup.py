"""`fastkv shard backup`."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from fastkv.cli.options import NonEmptyPath, cluster_options
from fastkv.cli.output import print_json
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard.clusters import Clusters, endpoints_of
from fastkv.cli.snapshot import exit_on_file_error
from fastkv.errors import BackupExists, ChangeRefused
from fastkv.shard_map import Shard

MANIFEST = "shards.json"
BACKUP_TIMEOUT_S = 600.0


def save(shard: Shard, file: Path) -> dict[str, Any]:
    """Save and verify a backup, and describe it."""
    from fastkv.cli.backup_source import fetch_backup
    from fastkv.offline.backup_files import receive_backup

    receive = partial(receive_backup, directory=file.parent, name=lambda _: file, progress=lambda *_: None)
    return fetch_backup(endpoints_of(shard), shard.name, False, BACKUP_TIMEOUT_S, receive)


def file_of(directory: Path, name: str) -> Path:
    """Return the path of a shard's backup in a result of `fastkv shard backup`."""
    return directory / f"{quote(name, safe='')}.fkvbackup"


@click.command()
@click.argument("directory", type=NonEmptyPath(file_okay=False))
@cluster_options
@shard_scope(Scope.ALL)
def backup(directory: Path, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Back up all shards into the new DIRECTORY, one after the other. The file shards.json is written last.

    \b
    Example:
      fastkv shard backup backup-monday
    """
    clusters = Clusters(timeout_s)
    with exit_on_file_error(as_json):
        if not (shards := asyncio.run(clusters.current_shards(endpoints))):
            raise ChangeRefused(f"the cluster at {endpoints} is not sharded: use `fastkv snapshot save`")
        directory.mkdir(parents=True, exist_ok=True)
        if any(directory.iterdir()):
            raise BackupExists(f"{directory} is not empty, and was not changed")
        saved = [each.to_json() | {"backup": save(each, file_of(directory, each.name))} for each in shards]
        asyncio.run(clusters.require_unchanged(endpoints, shards))
        (directory / MANIFEST).write_text(json.dumps({"shards": saved}, indent=2) + "\n")
    if as_json:
        print_json({"shards": saved})
        return
    for each in saved:
        click.echo(f"saved {each['backup']['file']}: slots {each['slots']}, {each['backup']['keys']:,} keys")
