"""The Python modules that a build compiles, and when their sources run instead.

They are what a node runs for each batch, and for each HTTP request about a key. mypyc translates them as they stand, by
their annotations, and puts each beside its source, where Python prefers it (docs/adr/0038). Compiled functions call
each other directly, so a debugger does not see them and a test cannot replace one. All of them are therefore
interpreted with FASTKV_INTERPRETED=1, and in a checkout in which one has changed since the build.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES, SOURCE_SUFFIXES, FileFinder, SourceFileLoader

_BY_DIRECTORY = {
    "": "raft_log_types",
    "api/http": "body_parser kv params parser protocol records request responses routes",
    "node": "admission applier auth_guard batching cluster_time eligibility gossip hash_check idle interfaces node "
    "pending_writes persistence raft_io reads snapshot_install staleness watches write_path",
    "raft": "election follower leader leader_lease leader_state leader_transfer log messages progress quorum raft "
    "read_index ready thrifty unstable",
    "server": "peer_link scheduler ticker",
    "service": "request_metrics",
    "storage/wal": "format index wal",
    "wire": "peer",
}
SOURCES = [os.path.join(place, f"{name}.py") for place, names in _BY_DIRECTORY.items() for name in names.split()]
"""Below the package."""
LIBRARY = "_turn__mypyc"
"""The module in the package that has the code of them all."""
_PACKAGE = os.path.dirname(__file__)


def is_current() -> bool:
    """Whether the modules are compiled, from the sources that are there. File times count only in a checkout."""
    library = os.path.join(_PACKAGE, LIBRARY + EXTENSION_SUFFIXES[0])
    if not os.path.exists(library):
        return False
    if not os.path.exists(os.path.join(_PACKAGE, os.pardir, "setup.py")):
        return True
    return max(os.path.getmtime(os.path.join(_PACKAGE, source)) for source in SOURCES) <= os.path.getmtime(library)


IN_USE = os.environ.get("FASTKV_INTERPRETED") != "1" and is_current()
"""Whether this process runs them compiled."""


def configure_imports() -> None:
    """Hide the compiled modules from `import` unless they are `IN_USE`. To be called before any is imported."""
    if not IN_USE:
        for directory in {os.path.dirname(os.path.join(_PACKAGE, source)) for source in SOURCES}:
            sys.path_importer_cache[directory] = FileFinder(directory, (SourceFileLoader, SOURCE_SUFFIXES))
