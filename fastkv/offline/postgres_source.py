"""A node's schema in PostgreSQL as the source of a restore: the state of its last checkpoint."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from fastkv.config import NodeConfig
from fastkv.errors import RestoreRefused, StorageError
from fastkv.kv.store import Items, StoreUnavailable
from fastkv.offline.new_store import Pair, fill_store
from fastkv.offline.postgres import importing_psycopg
from fastkv.storage.backup.backup_format import Progress, Stage
from fastkv.storage.backup.restore_origin import member_disks

if TYPE_CHECKING:
    from fastkv.storage.postgres.tables import AboutRow, Tables


class PostgresSource:
    """One consistent view of verified tables, valid within `open_source`."""

    time_lag_ms = 0
    """The tables do not record the lag of the cluster's time."""

    def __init__(self, tables: Tables, about: AboutRow, config: NodeConfig) -> None:
        self._tables, self._meta, self._config = tables, about.meta, config
        self.cluster, self.disk = about.cluster, about.disk
        self.index, self.revision = about.meta.applied_index, about.meta.revision

    def copy_store(self, path: Path, progress: Progress) -> None:
        """Write all keys, users, leases and sessions into a new store."""
        content = self._tables.content
        system_records = list(_rows(content.system_records()))
        fill_store(path, self._config, _rows(content.data()), system_records, self._meta, progress)


def _rows(items: Items) -> Iterator[Pair]:
    for key, record in items:
        assert record is not None, "tables hold no deletions"
        yield key, record


def describe_source(config: NodeConfig, schema: str) -> str:
    """Return the schema's name and location, for messages."""
    return f"schema {schema} at {config.storage.postgres.location}"


@contextmanager
def open_source(config: NodeConfig, schema: str, stage: Stage) -> Iterator[PostgresSource]:
    """Yield the schema of that name in the configuration's database.

    Raises RestoreRefused if it is incomplete, corrupt, in use or outdated, and StorageError if it cannot be read.
    """
    with importing_psycopg():
        from fastkv.storage.postgres.tables import read_tables
    name = describe_source(config, schema)
    try:
        with read_tables(config.storage.postgres, schema, config.node_id) as tables:
            about = tables.about() if tables else None
            if tables is None or about is None or not about.meta.applied_index:
                raise RestoreRefused(
                    f"no checkpoint found in {name}: name a node's schema, such as node_1, with all of its tables"
                )
            if advice := tables.describe_use():      # each node would be restored from a different checkpoint
                raise RestoreRefused(f"{name} is in use by a running node: {advice}")
            _check_not_outdated(config, schema, about)
            with stage("verifying the tables"):
                is_intact = tables.is_intact(about.meta)
            if not is_intact:
                raise RestoreRefused(
                    f"{name} is corrupt or incomplete: its rows do not match their hash. Use another node's schema"
                )
            yield PostgresSource(tables, about, config)
    except StoreUnavailable as error:
        raise StorageError(f"cannot restore from schema {schema}: {error}") from None


def _check_not_outdated(config: NodeConfig, schema: str, source: AboutRow) -> None:
    """Raise RestoreRefused if a node of the new cluster would find newer data in its own schema, and not start."""
    from fastkv.storage.postgres.tables import read_tables

    settings = config.storage.postgres
    if config.storage.engine != "postgres":
        return
    disks = member_disks(source.meta) | {source.disk}
    newest, index = schema, source.meta.applied_index
    for other in sorted({settings.schema_of(node_id) for node_id in config.cluster.nodes} - {schema}):
        with read_tables(settings, other, config.node_id) as tables:
            about = tables.about() if tables else None
        if about and about.meta.applied_index > index and disks & (member_disks(about.meta) | {about.disk}):
            newest, index = other, about.meta.applied_index
    if newest != schema:
        raise RestoreRefused(
            f"schema {newest} has newer data (entry {index}) than {describe_source(config, schema)} (entry "
            f"{source.meta.applied_index}): restore every node from {newest}, or rename or drop that schema"
        )
