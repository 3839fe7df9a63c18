"""Decides whether a node may overwrite the rows that it finds in its schema.

The rows may be the only remaining copy of the data. A node replaces them only with proof that it has the same or newer
data: the same Raft log, up to the same index or a later one.
"""

from dataclasses import dataclass
from enum import Enum, auto

from fastkv.kv.store import StoreMeta
from fastkv.storage.backup.restore_origin import RestoreOrigin, member_disks
from fastkv.storage.postgres.tables import AboutRow, Tables


@dataclass(frozen=True, slots=True)
class LocalNode:
    """The node that wants to write the tables, and the state of its data directory."""

    cluster: str
    node_id: str
    disk: int
    last_index: int | None = None
    """The newest entry that the data directory is known to have; None if its log was not examined."""
    joins: bool = False
    """Whether the node gets its data from an existing cluster."""
    origin: RestoreOrigin | None = None


class RowAction(Enum):
    """What a node does with the rows."""

    UPDATE = auto()
    """This data directory wrote the rows."""
    REPLACE = auto()
    """There are no rows, or the node has the same or newer data."""
    WAIT = auto()
    """The node is still catching up, and leaves the rows unchanged."""
    REFUSE = auto()
    """The rows may contain data that the node lacks."""
    OTHER_NODE = auto()
    """The rows belong to another node or cluster."""


def decide(tables: Tables, about: AboutRow | None, node: LocalNode, meta: StoreMeta) -> RowAction:
    """Return what a node whose state is at `meta` does with the tables."""
    if about is None:
        # Revisions prove nothing, because a restore raises them. Waiting would never produce a proof either.
        return RowAction.REFUSE if tables.has_rows() else RowAction.REPLACE
    restored = node.origin is not None and node.origin.contains(about.disk, about.meta)
    # A cluster that was restored from a backup under a new name may be a test that runs next to the original.
    renamed = restored and node.origin is not None and node.origin.from_postgres
    if about.node_id != node.node_id or (about.cluster != node.cluster and not renamed):
        return RowAction.OTHER_NODE
    if about.disk == node.disk:
        # A checkpoint contains only entries that are durable in the log. If the log lacks them, it is an older copy.
        is_older = node.last_index is not None and node.last_index < about.meta.applied_index
        return RowAction.REFUSE if is_older else RowAction.UPDATE
    if restored or not tables.has_rows():
        return RowAction.REPLACE
    # A data directory never changes clusters, so two states with a member in common come from the same log.
    members = member_disks(meta)
    if members & (member_disks(about.meta) | {about.disk}):
        return RowAction.REPLACE if meta.applied_index >= about.meta.applied_index else RowAction.WAIT
    catching_up = node.joins or meta.applied_index < (node.last_index or 0)
    return RowAction.WAIT if catching_up and node.disk not in members else RowAction.REFUSE


def describe_conflict(tables: Tables, about: AboutRow | None, place: str) -> str:
    """Describe the data that the node may lack, and how to recover or discard it."""
    schema, discard = tables.schema, f"To discard the rows, run `{tables.truncate_statement}`"
    if about is None:
        return (
            f"schema {schema} at {place} has rows that this node may lack, and its table `about` does not identify "
            f"them; they were not changed. Restore the whole schema, or set another storage.postgres.schema. {discard}"
        )
    keys = tables.count_user_keys(about.meta)
    return (
        f"schema {schema} at {place} has data that this node's data directory lacks ({keys:,} keys, "
        f"revision {about.meta.revision}); it was not changed. If the directory is on a volume, check that it is "
        "mounted. If the other members are running, replace this member and start it with an empty directory and "
        "--join. If the cluster is lost, move the directory away and run `fastkv snapshot restore --from-postgres "
        f"{schema} --keep-name` for every node (docs/postgres.md). {discard}"
    )
