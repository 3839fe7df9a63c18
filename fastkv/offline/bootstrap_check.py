"""Distinguishes a node's first start from a start that is looking for its data in the wrong place.

Both see an empty directory. But an empty store in place of a full one reports every key as missing, and a node that
bootstraps a second cluster acknowledges writes that its real cluster never sees. So a first start is announced, and is
refused if the data is found near the configured directory.
"""

from pathlib import Path
from typing import NamedTuple

from fastkv.config import NodeConfig
from fastkv.errors import DataElsewhere, StorageError
from fastkv.storage.identity import IDENTITY_FILE, read_identity

PARTS = (IDENTITY_FILE, "wal", "store")


class _NodeData(NamedTuple):
    """A data directory and its owner."""

    path: Path
    cluster: str
    node_id: str


def check_first_start(config: NodeConfig) -> str:
    """Return the message to log if the node has no data, or an empty string if it has.

    Raises DataElsewhere if nearby data shows that the directory or the configuration is wrong, OSError if the
    directory is not accessible, and ConfigError if PostgreSQL rejects the node's settings.
    """
    path, parent, cluster = config.data_dir, config.cluster.data_dir, config.cluster
    if _has_any_data(path):
        return ""
    check_not_nested(path)
    for found in _find_nested_data(parent, config.node_id):
        if (found.cluster, found.node_id) == (cluster.name, config.node_id):
            raise DataElsewhere(
                f"there is no data in {path}, but {found.path} has the data of {found.node_id} of cluster "
                f"{found.cluster}: to use it, set the data directory to {found.path.parent}"
            )
    postgres_is_up = False
    if config.storage.engine == "postgres":
        from fastkv.offline import postgres  # imports the store, which `cluster up` does not need otherwise

        postgres_is_up = not postgres.check_access(config)
    if cluster.join:
        return f"there is no data in {path} yet: the node is waiting to be added to its cluster"
    _check_no_other_cluster(config)
    if postgres_is_up and postgres.must_join(config, postgres.create_mirror(config, disk=0)):
        return f"there is no data in {path}, but PostgreSQL has rows: the node is waiting to join its cluster"
    others = ", ".join(name for name in cluster.nodes if name != config.node_id)
    role = f"with {others}" if others else "alone"
    return f"there is no data in {path} yet: {config.node_id} bootstraps cluster {cluster.name!r} {role}"


def check_not_nested(path: Path) -> None:
    """Raise DataElsewhere if a new data directory would be inside an existing one."""
    parent = path.parent
    if _is_data_directory(parent) and not _has_any_data(path):
        found = _identify(parent)
        raise DataElsewhere(
            f"{parent} already contains the data of {found.node_id}, but a node's data is expected in a subdirectory, "
            f"{path}: to use it, set the data directory to {parent.absolute().parent}"
        )


def _check_no_other_cluster(config: NodeConfig) -> None:
    """Raise DataElsewhere if sibling directories show that a cluster already exists without this node.

    Data of other initial members is expected when a cluster first starts on one machine. A single-node cluster has no
    other initial members.
    """
    cluster = config.cluster
    siblings = [_identify(path) for path in _directories(cluster.data_dir) if _is_data_directory(path)]
    if any(found.node_id in cluster.nodes for found in siblings):
        return
    is_local_shard = cluster.name.startswith("shard-") and (cluster.data_dir / f"{cluster.name}.yaml").exists()
    is_alone = len(cluster.nodes) == 1 and not is_local_shard       # `cluster up --shards` shares a directory
    conflicting = [found for found in siblings if found.cluster == cluster.name or is_alone]
    if conflicting:
        found = conflicting[0]
        raise DataElsewhere(
            f"{config.node_id} would bootstrap a new cluster {cluster.name!r} in {config.data_dir}, next to the data "
            f"of {found.node_id} of cluster {found.cluster!r}: start it as {found.node_id}, with --join, or with a "
            "configuration that lists the cluster's nodes; a new cluster needs a different data directory"
        )


def _find_nested_data(parent: Path, node_id: str) -> list[_NodeData]:
    """Return the data directories with this node's ID that are one level deeper than expected."""
    return [_identify(path / node_id) for path in _directories(parent) if _is_data_directory(path / node_id)]


def _directories(path: Path) -> list[Path]:
    try:
        return sorted(one for one in path.iterdir() if one.is_dir() and not one.name.startswith("."))
    except (FileNotFoundError, PermissionError):
        return []


def _has_any_data(path: Path) -> bool:
    """Return whether any part of a node's data exists. Raises OSError if that cannot be determined."""
    return any(_exists(path / name) for name in PARTS)


def _is_data_directory(path: Path) -> bool:
    """Return whether `path` is a data directory. An inaccessible one, such as lost+found, does not count."""
    try:
        return all(_exists(path / name) for name in PARTS)
    except PermissionError:
        return False


def _exists(path: Path) -> bool:
    """Return whether `path` exists. Raises OSError if that cannot be determined."""
    try:
        path.lstat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def _identify(path: Path) -> _NodeData:
    try:
        identity = read_identity(path / IDENTITY_FILE)
    except (OSError, StorageError):
        return _NodeData(path, "", path.name)      # the node that uses that directory reports the error
    return _NodeData(path, str(identity["cluster"]), str(identity["node_id"]))
