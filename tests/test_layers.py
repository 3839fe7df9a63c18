"""Nothing imports upwards: the arrows of docs/architecture/README.md, checked against every import in the sources."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parent.parent
PACKAGE = ROOT / "fastkv"

LEAVES = {"codec", "config", "errors", "model", "rdb", "support", "version"}
LOWER = {"_core", "kv", "raft", "storage", "wire"}
MAY_IMPORT: dict[str, set[str]] = {
    "rdb": set(),
    "support": set(),
    "version": set(),
    "compiled": set(),
    "model": {"_core", "support", "version"},
    "_core": {"model", "rdb", "version"},
    "codec": {"_core", "support"},
    "errors": {"codec"},
    "config": {"errors", "model", "rdb", "support", "version"},
    "raft": {"_core", "model", "support"},
    "storage": {"_core", *LEAVES},
    "wire": {"_core", *LEAVES},
    "kv": {"_core", "wire", *LEAVES},
    "net": {"support"},
    "node": {*LOWER, *LEAVES},
    "service": {"net", "node", *LOWER, *LEAVES},
    "api": {"net", "node", "service", *LOWER, *LEAVES},
    "offline": {"node", *LOWER, *LEAVES},
    "server": {"api", "client", "net", "node", "offline", "service", *LOWER, *LEAVES},
    "client": {"_core", "net", "wire", *LEAVES},
    "loadgen": {"_core", "client", "net", "wire", *LEAVES},
    "chaos": {"_core", "client", "wire", *LEAVES},
    "import_export": {"client", "wire", *LEAVES},
    "cli": {"_core", "chaos", "client", "import_export", "loadgen", "net", "offline", "server", "wire", *LEAVES},
    "testing": {"chaos", "cli", "client", "errors"},
    "__init__": {"client", "compiled", "errors", "version"},
    "__main__": {"cli"},
}
"""A package, and what of fastkv it may import beside itself."""

PORTS = {("storage", "fastkv.kv.store"), ("wire", "fastkv.raft.messages")}
"""The exceptions: storage provides what the state machine needs of a store, and wire carries what Raft says."""

RAFT_MAY_IMPORT = {
    "bisect", "collections", "collections.abc", "dataclasses", "enum", "fastkv._core.log.append_entries",
    "fastkv._core.codes", "fastkv._core.marks", "fastkv.support.invariants", "fastkv._core.log.entry",
    "fastkv.model.founding", "fastkv.model.raft_log_types", "fastkv.model.revision_jumps", "fastkv.model.sites",
    "itertools", "json", "math", "operator", "random", "typing",
}  # fmt: skip
"""Everything that consensus may know of: no clock, no sockets, no files, no threads."""


def layer_of(path: Path) -> str:
    first = path.relative_to(PACKAGE).parts[0]
    return first.removesuffix(".py")


def imports_of(source: str, package: tuple[str, ...]) -> Iterator[tuple[int, str]]:
    """Every module that a source imports, with the line: at the top, in a function, or for type checking only."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) - node.level + 1] if node.level else ()
            module = ".".join([*base, *([node.module] if node.module else [])])
            if module == "fastkv":
                yield from ((node.lineno, f"fastkv.{alias.name}") for alias in node.names)
            else:
                yield node.lineno, module


@cache
def imported(path: Path) -> list[tuple[int, str]]:
    return list(imports_of(path.read_text(), path.relative_to(ROOT).parent.parts))


PYTHON_FILES = sorted(PACKAGE.rglob("*.py"))
CYTHON_FILES = sorted([*PACKAGE.rglob("*.pyx"), *PACKAGE.rglob("*.pxd")])


def short(path: Path) -> str:
    return str(path.relative_to(ROOT))


def test_every_package_has_a_layer() -> None:
    assert {layer_of(path) for path in PYTHON_FILES} <= MAY_IMPORT.keys()


def test_nothing_imports_upwards() -> None:
    for path in PYTHON_FILES:
        own = layer_of(path)
        for line, module in imported(path):
            parts = module.split(".")
            if parts[0] == "fastkv":
                target = parts[1] if len(parts) > 1 else "__init__"
                allowed = target == own or target in MAY_IMPORT[own] or (own, module) in PORTS
                assert allowed, f"{short(path)}:{line} imports {module}"


def test_the_raft_core_does_no_io() -> None:
    for path in sorted((PACKAGE / "raft").rglob("*.py")):
        for line, module in imported(path):
            inside = module == "fastkv.raft" or module.startswith("fastkv.raft.")
            assert inside or module in RAFT_MAY_IMPORT, f"{short(path)}:{line} imports {module}"
        drawn = set(re.findall(r"\brandom\.(\w+)", path.read_text()))
        assert drawn <= {"Random"}, f"{short(path)} must use the injected generator"


SYNCHRONOUS = sorted(path for package in ("raft", "kv", "node") for path in (PACKAGE / package).rglob("*.py"))


def test_decision_logic_never_blocks() -> None:
    """Every message is handled one at a time: nothing can come between a check and the change that relies on it."""
    for path in SYNCHRONOUS:
        waits = (ast.AsyncFunctionDef, ast.AsyncFor, ast.AsyncWith, ast.Await)
        found = [node.lineno for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, waits)]
        assert not found, short(path)


INSIDE_A_NODE = {"machine", "parts", "raft"}
AT_WORK = {
    f"self._node.machine.{name}"
    for name in ("checkpointer", "disk_reader", "history", "ranges", "scanner", "table")
}
"""What carries a request out, and shows nothing: keys are read from the state machine, a backup begins there."""


def inside_a_node(source: str) -> Iterator[tuple[int, str]]:
    """Where a source reads through a `node` what is inside it, with the line."""
    read = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Attribute)]
    at_work = [node.value for node in read if ast.unparse(node) in AT_WORK]
    for node in read:
        owner = ast.unparse(node.value).rpartition(".")[2]
        inside = node.attr in INSIDE_A_NODE or node.attr.startswith("_")
        if owner in ("node", "_node") and inside and node not in at_work:
            yield node.lineno, ast.unparse(node)


ABOVE_A_NODE = sorted(path for package in ("server", "service", "api") for path in (PACKAGE / package).rglob("*.py"))


def test_a_node_is_observed_only_through_its_status() -> None:
    """`Node.status` has all of it, so that the inside of a node can change without what shows it."""
    for path in ABOVE_A_NODE:
        assert not list(inside_a_node(path.read_text())), short(path)


TYPED_APIS = sorted(path for path in (PACKAGE / "api").rglob("*.py") if "binary" not in path.relative_to(PACKAGE).parts)
ENCODINGS = {"fastkv.service.encoded", "fastkv.wire.transactions", "fastkv.wire.watches", "fastkv.codec.record"}


def test_only_the_binary_api_knows_the_binary_encoding() -> None:
    assert not [short(path) for path in TYPED_APIS for _, module in imported(path) if module in ENCODINGS]


def test_the_check_sees_what_is_read_through_a_node() -> None:
    source = """
def f(self, node, config):
    raft = self._node.raft
    shown = node.parts.log.bytes_on_disk, self.node.machine.key_count, node._gossip
    self._node.machine.scanner.scan(question)
    return node.status().term, config.raft.reads, self.log, node.leader
"""
    found = [what for _, what in inside_a_node(source)]
    assert sorted(found) == ["node._gossip", "node.parts", "self._node.raft", "self.node.machine"]


def test_the_compiled_core_imports_only_the_rdb_decoder_and_the_shard_map() -> None:
    for path in CYTHON_FILES:
        modules = re.findall(r"^\s*(?:from|c?import)\s+(fastkv[\w.]*)", path.read_text(), re.MULTILINE)
        assert {module.split(".")[1] for module in modules} <= {"_core", *MAY_IMPORT["_core"]}, short(path)


CORE_LAYERS = {"": 0, "log": 1, "state": 2, "frontend": 3, "redis": 4, "grpc": 4, "client": 4, "loadgen": 4}
"""A package of `_core` may import only lower ones. The modules at its top are the lowest."""


def core_layer(parts) -> str:
    return parts[0] if (PACKAGE / "_core" / parts[0]).is_dir() else ""


def test_nothing_in_the_compiled_core_imports_upwards() -> None:
    for path in [*CYTHON_FILES, *sorted((PACKAGE / "_core").rglob("*.py"))]:
        own = core_layer(path.relative_to(PACKAGE / "_core").parts)
        for module in re.findall(r"^\s*(?:from|c?import)\s+fastkv\._core\.([\w.]+)", path.read_text(), re.MULTILINE):
            layer = core_layer(module.split("."))
            assert layer == own or CORE_LAYERS[layer] < CORE_LAYERS[own], f"{short(path)} imports {module}"


def test_compiled_client_code_is_separate_from_server_code() -> None:
    mine = {layer_of(path) for path in PYTHON_FILES for _, name in imported(path) if "fastkv._core.client" in name}
    assert mine - {"_core"} == {"codec"}


def test_the_client_uses_compiled_code_only_through_the_codec() -> None:
    """`fastkv bench` is exempt: it needs the server's installation."""
    sources = [path for path in PYTHON_FILES if layer_of(path) in ("client", "cli", "errors", "net")]
    direct = {short(path) for path in sources for _, name in imported(path) if name.startswith("fastkv._core")}
    assert direct == {"fastkv/cli/bench.py"}


def test_the_check_sees_imports_wherever_they_appear() -> None:
    source = """
import os.path
def f():
    from fastkv import raft
    from fastkv.kv.state_machine import x
from . import sibling
from ..server import tcp
from .. import cli
"""
    found = [module for _, module in imports_of(source, ("fastkv", "node"))]
    assert sorted(found) == sorted(
        ["os.path", "fastkv.raft", "fastkv.kv.state_machine", "fastkv.node", "fastkv.server", "fastkv.cli"]
    )
