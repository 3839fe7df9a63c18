"""`identity.json`: the cluster, node ID and disk ID of a data directory.

Its fields are `format`, `cluster`, `node_id`, `disk`, `joins`, `restored` and `checksum`, which covers the others.
Later formats must keep `format` and `checksum` unchanged, so that a newer file can be distinguished from a corrupt one.
"""

import json
import secrets
from pathlib import Path

from xxhash import xxh3_64_intdigest

from fastkv.errors import StorageError
from fastkv.support.fsync import write_durably

FORMAT = 1
"""The format of the directory as a whole. The log and the store have their own versions."""
IDENTITY_FILE = "identity.json"
MAX_IDENTITY_BYTES = 64 * 1024


def generate_disk_id() -> int:
    """Return a random, nonzero ID for a new data directory."""
    return secrets.randbits(63) | 1


def read_identity(path: Path) -> dict[str, object]:
    """Read an identity file. Raises StorageError if it is corrupt."""
    with path.open("rb") as file:
        raw = file.read(MAX_IDENTITY_BYTES)
    try:
        identity = json.loads(raw)
    except ValueError as error:
        raise StorageError(f"{path} cannot be read: {error}{_REPAIR_HINT}") from error
    if not isinstance(identity, dict) or not identity.keys() >= {"format", "cluster", "node_id"}:
        raise StorageError(f"{path} does not identify a node and cluster{_REPAIR_HINT}")
    checksum = identity.pop("checksum", None)      # older releases wrote no checksum
    is_intact = checksum in (None, _checksum(identity)) and identity.keys() <= _KEYS
    if identity["format"] != FORMAT or not is_intact:
        raise StorageError(f"{path} is corrupt: invalid checksum, format or fields{_REPAIR_HINT}")
    return identity


def newer_format(path: Path) -> int:
    """Return the format of an identity file from a newer release; 0 for any other file, including a corrupt one."""
    try:
        with path.open("rb") as file:
            identity = json.loads(file.read(MAX_IDENTITY_BYTES))
        checksum, found = identity.pop("checksum", None), int(identity["format"])
    except (FileNotFoundError, ValueError, KeyError, TypeError, AttributeError):
        return 0
    return found if found > FORMAT and checksum in (None, _checksum(identity)) else 0


_KEYS = {"format", "cluster", "node_id", "disk", "joins", "restored"}
_REPAIR_HINT = ". Run `fastkv check` on the data directory for details, and `fastkv repair` to repair from peers"


def write_identity(path: Path, identity: dict[str, object]) -> None:
    """Write an identity file durably."""
    write_durably(path, json.dumps({**identity, "checksum": _checksum(identity)}).encode() + b"\n")


def _checksum(identity: dict[str, object]) -> str:
    return f"{xxh3_64_intdigest(json.dumps(identity, sort_keys=True).encode()):016x}"
