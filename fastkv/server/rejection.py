"""Keeps a node stopped once its cluster has removed it, or once it has met the real cluster of its name.

Such a node may have a majority of its own, and would serve again until its next contact with the other side. So the
reason is stored in the data directory, and no start gets past it until an operator deletes the file (docs/adr/0170).
"""

import logging
import shlex

from fastkv.config import NodeConfig
from fastkv.support.fsync import is_disk_full, sync_directory, write_durably
from fastkv.wire.introduction import SAME_NAME

log = logging.getLogger(__name__)

SAVED = "fastkv-saved"


class Rejection:
    """The record in one data directory. It is void once a repair has given the directory another disk ID."""

    def __init__(self, config: NodeConfig, disk: int) -> None:
        self._server = config.server
        self._path = config.data_dir.absolute() / f"rejected-{disk:016x}"
        self.is_stored = False
        """Whether `store` has been called."""

    def store(self, reason: str) -> None:
        """Record the rejection durably. Raises OSError."""
        self.is_stored = True
        try:
            write_durably(self._path, reason.encode() + b"\n")
        except OSError as error:
            if not is_disk_full(error):
                raise
            self._path.touch()      # an empty file needs no block
            sync_directory(self._path.parent)

    def read(self) -> str:
        """Return the stored reason, or "" if the node was not rejected."""
        try:
            return self._path.read_text(errors="replace").strip() or "the cluster has rejected this node"
        except FileNotFoundError:
            return ""

    def explain(self, reason: str) -> int:
        """Log the reason and the ways forward. Return the exit status: 0 for a removal, which an operator has made."""
        directory, server = shlex.quote(str(self._path.parent)), self._server
        is_second_cluster = reason.startswith(SAME_NAME)
        log.log(logging.CRITICAL if is_second_cluster else logging.WARNING, "stopping for good: %s", reason)
        commands = (
            f"echo 'cluster: {{name: {SAVED}, data_dir: {SAVED}}}' > {SAVED}.yaml",
            f"fastkv snapshot restore {directory} --config {SAVED}.yaml --yes",
            f"fastkv serve --config {SAVED}.yaml --raft-port {server.raft_port} --http-port {server.http_port} &",
            f"fastkv export '' {SAVED}.rdb --endpoints 127.0.0.1:{server.raft_port} --timeout 60",
        )
        log.warning(
            "the data is kept. If this side has served clients on its own, save the keys of its last leader: %s",
            ", ".join(f"`{command}`" for command in commands),
        )
        log.warning(
            "before the export, set FASTKV_USER and FASTKV_PASSWORD if the cluster has users. If it is a shard, run "
            "`fastkv shard init --undo 127.0.0.1:%d`",
            server.raft_port,
        )
        log.warning(
            "to rejoin, move %s away, start the node with --join, remove it if it is a member, and add it. If this "
            "side is the one to keep, stop the other for good, and on each node delete the record: `rm %s`",
            directory, shlex.quote(str(self._path)),
        )  # fmt: skip
        return 1 if is_second_cluster else 0
