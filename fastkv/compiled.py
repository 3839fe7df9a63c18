"""The list of modules that mypyc compiles, and the switch between their compiled and interpreted forms.

A node runs these modules for each batch and for each HTTP key request. mypyc compiles them from their annotations and
puts each extension module beside its source, where Python prefers it (docs/adr/0038). Compiled functions call each
other directly, so debuggers cannot see them and tests cannot patch them. All of them are therefore interpreted if
FASTKV_INTERPRETED=1, or in a checkout in which any has changed since the build.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES, SOURCE_SUFFIXES, FileFinder, SourceFileLoader

_BY_DIRECTORY = {
    "": "capabilities raft_log_types",
    "api/binary": "peer_frames",
    "api/http": "body_parser kv params parser protocol records request responses routes",
    "kv": "change_history checkpointer long_reads scanner state_machine",
    "node": "components dispatch interfaces maintenance node peers ready_handler",
    "node/clocks": "cluster_time idle outages peer_clocks ticks",
    "node/cluster": "eligibility gossip hash_check members",
    "node/redis": "command_leader command_path pending_batch",
    "node/replication": "applier disk_budget lazy_apply persistence raft_io snapshot_install",
    "node/requests": "admission auth_guard batching long_work pending_writes reads recent_reads sequencer "
    "staleness watches write_path",
    "raft": "conf_change election follower handlers leader leader_lease leader_state leader_transfer log messages "
    "progress quorum raft read_index ready thrifty unstable",
    "server": "client_memory peer_link scheduler stall_monitor ticker",
    "service": "key_value request_metrics results",
    "storage/wal": "format index wal",
    "support": "invariants",
    "wire": "commands peer requests",
}
SOURCES = [os.path.join(place, f"{name}.py") for place, names in _BY_DIRECTORY.items() for name in names.split()]
"""Paths relative to the package."""
LIBRARY = "_turn__mypyc"
"""The shared extension module that contains the code of all compiled modules."""
_PACKAGE = os.path.dirname(__file__)


def is_current() -> bool:
    """Return whether the compiled modules exist and are up to date. Timestamps are compared only in a checkout."""
    library = os.path.join(_PACKAGE, LIBRARY + EXTENSION_SUFFIXES[0])
    if not os.path.exists(library):
        return False
    if not os.path.exists(os.path.join(_PACKAGE, os.pardir, "setup.py")):
        return True
    return max(os.path.getmtime(os.path.join(_PACKAGE, source)) for source in SOURCES) <= os.path.getmtime(library)


IN_USE = os.environ.get("FASTKV_INTERPRETED") != "1" and is_current()
"""Whether this process uses the compiled modules."""


def configure_imports() -> None:
    """Hide the compiled modules from `import` unless `IN_USE` is true. Call this before importing any of them."""
    if not IN_USE:
        for directory in {os.path.dirname(os.path.join(_PACKAGE, source)) for source in SOURCES}:
            sys.path_importer_cache[directory] = FileFinder(directory, (SourceFileLoader, SOURCE_SUFFIXES))
