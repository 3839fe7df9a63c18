"""What a superseded node has, and the promoted site lacks.

A deleted key leaves no record, so the deletions are found by comparing the inventories of the two sites
(`api/redis/inventory.py`). They are kept in temporary files, because they may be larger than memory.
"""

import json
import tempfile
from collections.abc import Iterator
from typing import IO, NamedTuple

import click

from fastkv.cli.client_factory import client_tls, credentials, trusted_network
from fastkv.cli.node_identity import Identity
from fastkv.errors import PermissionDenied, StorageError, Unavailable, Unsupported
from fastkv.import_export.redis.resp_client import Connection, RespClient
from fastkv.rdb.lost_keys import INVENTORY_OPTION, LOST_KEYS_OPTION, Divergence
from fastkv.wire.resp import ReplyError


class Key(NamedTuple):
    """A key in its database."""

    db: int
    name: bytes


class _Inventory:
    def __init__(self, file: IO[bytes]) -> None:
        file.seek(0)
        self._file, self.header, self._start = file, json.loads(file.readline()), file.tell()

    def parts(self, sections: list[str], node: Identity) -> dict[str, str]:
        """Return the digests in some sections of the header, and the node's members."""
        members = {f"member {node_id!r}": "" for node_id in node.members}
        return members | {name: digest for section in sections for name, digest in self.header[section].items()}

    def read_keys(self) -> Iterator[tuple[Key, int, int]]:
        """Yield each key in order, with the revisions of its creation and of its last write."""
        self._file.seek(self._start)
        for line in self._file:
            db, created, written, name = line.split(b" ")
            yield Key(int(db), bytes.fromhex(name.decode())), int(created), int(written)


class Losses:
    """The differences between a node that has diverged and one of the active site. Raises FastKVError."""

    def __init__(self, node: Identity, active: Identity, timeout_s: float) -> None:
        self._own = _download(node, timeout_s, is_superseded=True)
        self._active = _download(active, timeout_s, is_superseded=False)
        self._divergence = Divergence(**self._own.header["divergence"])
        shared = self._divergence.shared_revision
        self.changed_keys = sum(written > shared for _, _, written in self._own.read_keys())
        self.deletion_count = sum(1 for _ in self.deletions())
        sections = ["state"] if self._own.header["merges_access"] else ["state", "access"]
        own, theirs = self._own.parts(sections, node), self._active.parts(sections, active)
        self.differences = {
            name: "differs in" if name in own and name in theirs else "is missing in" if name in own else "is only in"
            for name in sorted(own | theirs)
            if own.get(name) != theirs.get(name)
        }
        """The other parts of the state, each with how it relates to the active site. Either may have changed it."""

    def deletions(self) -> Iterator[Key]:
        """Yield the keys that the active site has, and that the node once had too."""
        own = (key for key, _, _ in self._own.read_keys())
        kept = next(own, None)
        for key, created, _ in self._active.read_keys():
            while kept is not None and kept < key:
                kept = next(own, None)
            if kept != key and created <= self._divergence.known_revision:
                yield key


def resp_client_of(node: Identity, timeout_s: float) -> RespClient:
    """Return a client of this very node."""
    return RespClient(
        str(node.address), timeout_s, cluster=node.cluster, tls=client_tls(), credentials=credentials(),
        trusted_network=trusted_network(), finds_members=False,
    )  # fmt: skip


def _download(node: Identity, timeout_s: float, *, is_superseded: bool) -> _Inventory:
    def download(connection: Connection) -> None:
        file.seek(0)
        file.truncate()
        connection.call("REPLCONF", INVENTORY_OPTION, 1, LOST_KEYS_OPTION, int(is_superseded))
        file.writelines(connection.sync())
        file.flush()

    try:
        file = click.get_current_context().with_resource(tempfile.TemporaryFile())      # noqa: SIM115
        with resp_client_of(node, timeout_s) as client:
            client.run(0, download, what=f"the keys of {node.node_id}")
    except ReplyError as error:
        if "Unrecognized REPLCONF" in str(error):
            raise Unsupported(f"the release of {node.node_id} cannot list its keys; upgrade it first") from None
        kind = PermissionDenied if str(error).startswith("NOPERM") else Unavailable
        raise kind(f"{node.node_id} refused to list its keys: {error}") from None
    except OSError as error:
        raise StorageError(f"cannot write the keys of {node.node_id} to a temporary file in TMPDIR: {error}") from None
    return _Inventory(file)
