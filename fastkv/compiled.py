"""The list of modules that mypyc compiles, and the switch between their compiled and interpreted forms.

A node runs these modules for each batch and for each HTTP key request. mypyc compiles them from their annotations and
puts each extension module beside its source, where Python prefers it (docs/adr/0038). Compiled functions call each
other directly, so debuggers cannot see them and tests cannot patch them. All of them are therefore interpreted if
FASTKV_INTERPRETED=1, or in a checkout in which any has changed since the build.
"""

import os
import re
import sys
from importlib.machinery import EXTENSION_SUFFIXES, SOURCE_SUFFIXES, FileFinder, SourceFileLoader

_BY_DIRECTORY = {
    "api/http": "body_parser params request responses routes",
    "api/http/connection": "parser protocol",
    "api/http/keys": "kv records",
    "kv": "change_history checkpointer long_reads replay_cache scanner state_machine",
    "model": "capabilities raft_log_types sites",
    "node": "components dispatch interfaces maintenance node peers ready_handler state",
    "node/clocks": "cluster_time idle outages peer_clocks ticks",
    "node/cluster": "eligibility gossip hash_check members",
    "node/redis": "command_leader command_path pending_commands",
    "node/replication": "applier disk_budget lazy_apply persistence raft_io relay snapshot_install",
    "node/requests": "admission auth_guard backpressure batching long_work native_path pending_batch proposals "
    "proposer reads recent_reads sequencer staleness watches write_path",
    "raft": "conf_change election follower handlers leader leader_lease leader_state leader_transfer log messages "
    "deferred_followers progress promotion quorum raft read_index ready unstable",
    "server": "scheduler ticker",
    "server/connections": "client_memory",
    "server/links": "peer_frames peer_link",
    "server/monitoring": "stall_monitor",
    "service/cross_shard": "access command_exchange command_lane command_routes guest_commands",
    "service/reports": "request_metrics",
    "service/requests": "key_value results",
    "storage/wal": "format index wal",
    "support": "invariants",
    "wire": "commands forwarded_commands peer requests",
}
SOURCES = [os.path.join(place, f"{name}.py") for place, names in _BY_DIRECTORY.items() for name in names.split()]
"""Paths relative to the package."""
LIBRARY = "_compiled__mypyc"
"""The shared extension module that contains the code of all compiled modules."""
_PACKAGE = os.path.dirname(__file__)
_LIBRARY_PATH = os.path.join(_PACKAGE, LIBRARY + EXTENSION_SUFFIXES[0])
_SETUP = os.path.join(os.pardir, "setup.py")


def is_current() -> bool:
    """Return whether the compiled modules exist and are up to date. Timestamps are compared only in a checkout."""
    if not os.path.exists(_LIBRARY_PATH):
        return False
    return not os.path.exists(os.path.join(_PACKAGE, _SETUP)) or not _has_changed(SOURCES)


def needs_build() -> bool:
    """Return whether mypyc's output may differ from the library in this checkout."""
    return not os.path.exists(_LIBRARY_PATH) or _has_changed([*find_inputs(), "compiled.py", _SETUP])


def find_inputs() -> set[str]:
    """Return the listed sources and all that they import, directly or not. mypyc uses their types and constants."""
    files = _list_modules()
    found: set[str] = set()
    pending = set(SOURCES)
    while pending:
        source = pending.pop()
        found.add(source)
        pending |= _find_imports(source, files) - found
    return found


def _find_imports(source: str, files: dict[str, list[str]]) -> set[str]:
    """Return the package's files that a source imports. Parsing the sources would take a second longer."""
    with open(os.path.join(_PACKAGE, source), encoding="utf-8") as file:
        imports = re.findall(r"(?m)^ *(?:from|import) fastkv([\w.]*)(?: import (\([^)]*\)|.*))?", file.read())
    found: set[str] = set()
    for module, names in imports:
        for name in re.findall(r"\w+", names) or [""]:
            found.update(files.get(f"{module}.{name}") or files.get(module, []))
    return found


def _list_modules() -> dict[str, list[str]]:
    """Return each module's source and stub, by what follows `fastkv` in its name."""
    files: dict[str, list[str]] = {}
    for directory, _, names in os.walk(_PACKAGE):
        for name in names:
            if name.endswith((".py", ".pyi")):
                path = os.path.join(directory, name).removeprefix(_PACKAGE + os.sep)
                module = "." + os.path.splitext(path)[0].replace(os.sep, ".")
                files.setdefault(module.removesuffix(".__init__"), []).append(path)
    return files


def _has_changed(sources: list[str]) -> bool:
    return max(os.path.getmtime(os.path.join(_PACKAGE, source)) for source in sources) > os.path.getmtime(_LIBRARY_PATH)


IN_USE = os.environ.get("FASTKV_INTERPRETED") != "1" and is_current()
"""Whether this process uses the compiled modules."""


def configure_imports() -> None:
    """Hide the compiled modules from `import` unless `IN_USE` is true. Call this before importing any of them."""
    if not IN_USE:
        for directory in {os.path.dirname(os.path.join(_PACKAGE, source)) for source in SOURCES}:
            sys.path_importer_cache[directory] = FileFinder(directory, (SourceFileLoader, SOURCE_SUFFIXES))
