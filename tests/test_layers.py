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


TYPED_APIS = sorted(path for path in (PACKAGE / "api").rglob("*.py") if "binary" not in path.relative_to(PACKAGE).parts)
ENCODINGS = {
    "fastkv.service.requests.encoded", "fastkv.wire.transactions", "fastkv.wire.watches", "fastkv.codec.record",
}  # fmt: skip


def test_only_the_binary_api_knows_the_binary_encoding() -> None:
    assert not [short(path) for path in TYPED_APIS for _, module in imported(path) if module in ENCODINGS]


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


# -- the boundary of service/ (docs/adr/0184) --------------------------------------------------------------------------


@cache
def trees_in(*packages):
    """Return the syntax tree of each module of these packages, by its path below fastkv/."""
    paths = [path for path in PYTHON_FILES if layer_of(path) in packages]
    return {str(path.relative_to(PACKAGE)): ast.parse(path.read_text()) for path in paths}


@cache
def all_nodes(tree):
    return list(ast.walk(tree))


def nodes_of(tree, kind):
    return [node for node in all_nodes(tree) if isinstance(node, kind)]


def last_name(node):
    """Return `c` for `a.b._c`, and an empty string for what is not a name."""
    return getattr(node, "attr", getattr(node, "id", "")).lstrip("_")


def is_of_self(attribute):
    return getattr(attribute.value, "id", "") == "self"


ABOVE_A_NODE = "api", "server", "service"
WIRING = {"server/builder.py", "server/runtime.py", "service/node_service.py", "service/shards/service.py"}
"""They take objects apart, and pass each part to the constructors that need it."""
DRIVERS = {"server/links/peer_frames.py", "server/scheduler.py"}
"""They report events to the node."""
COMPILED_PARTS = {"CommandIngress", "Engine", "Ingress", "Outbox", "Scripts", "Table"}


def imported_names(tree):
    return {(node.module, alias.name) for node in nodes_of(tree, ast.ImportFrom) for alias in node.names}


def whole_node_in(tree):
    return {name for module, name in imported_names(tree) if module.startswith("fastkv.node")} & {"Components", "Node"}


def test_only_the_wiring_has_the_whole_node():
    """All others have `NodeState` and some parts, and mypy keeps them to those."""
    assert {path for path, tree in trees_in(*ABOVE_A_NODE).items() if whole_node_in(tree)} <= WIRING | DRIVERS


def raft_in(tree):
    modules = [alias.name for node in nodes_of(tree, ast.Import) for alias in node.names]
    modules += [f"{module}.{name}" for module, name in imported_names(tree)]
    return [module for module in modules if f"{module}.".startswith("fastkv.raft.")]


def test_the_apis_know_nothing_of_raft():
    assert not {path: found for path, tree in trees_in("api").items() if (found := raft_in(tree))}


def assignments_in(tree):
    """Yield each target of an assignment with its value, also for `a, b = c, d`."""
    for each in nodes_of(tree, ast.Assign):
        for target in each.targets:
            is_pairwise = isinstance(target, ast.Tuple) and isinstance(each.value, ast.Tuple)
            yield from zip(target.elts, each.value.elts, strict=False) if is_pairwise else [(target, each.value)]


def instances_in(tree):
    """Yield the class of each parameter and of each constructed object, with the name that it has."""
    parameters = {each.arg: last_name(each.annotation) for each in nodes_of(tree, ast.arg)}
    yield from ((last_name(each.annotation), ast.Name(each.arg)) for each in nodes_of(tree, ast.arg))
    for target, value in assignments_in(tree):
        yield last_name(value.func) if isinstance(value, ast.Call) else parameters.get(getattr(value, "id", "")), target


def find_parts(trees):
    """Return the pairs (owner, part), where an object that goes by the first name has a part under the second.

    A part is an instance of a class with a constructor, as opposed to a value.
    """
    classes = [each for tree in trees for each in nodes_of(tree, ast.ClassDef)]
    classes = [each for each in classes if any(getattr(member, "name", "") == "__init__" for member in each.body)]
    names = {name: set() for name in (*COMPILED_PARTS, *(each.name for each in classes))}
    for tree in trees:
        for kind, target in instances_in(tree):
            names.get(kind, set()).add(last_name(target))
    return {("ingress", "table"), ("engine", "scripts"), ("path", "engine")} | {
        (owner, target.attr)
        for each in classes
        if each.name not in ("Node", "NodeService")     # the first has its own test, and the second is the boundary
        for kind, target in instances_in(each)
        if kind in names and isinstance(target, ast.Attribute) and is_of_self(target)
        for owner in names[each.name] - {""}
    }


def reaches_in(tree, parts, *, is_wiring=False):
    """Return where a module reads another object's part. The wiring may, but not the node's own machinery."""
    pairs = {("node", "parts"), ("node", "raft")} | (set() if is_wiring else parts)
    return [ast.unparse(each) for each in nodes_of(tree, ast.Attribute) if (last_name(each.value), each.attr) in pairs]


def test_nothing_reaches_into_the_parts_of_another_object():
    parts = find_parts(trees_in("kv", "node", "service").values())
    assert {("shards", "local"), ("machine", "table"), ("diagnostics", "settings")} <= parts
    trees = trees_in(*ABOVE_A_NODE).items()
    assert not {path: found for path, tree in trees if (found := reaches_in(tree, parts, is_wiring=path in WIRING))}


def test_the_checks_of_the_boundary_can_fail():
    tree = ast.parse("""
import fastkv.raft.log
from fastkv.node import Node, NodeStatus
from fastkv.raft import Membership
class Topology:
    def __init__(self): ...
class Shards:
    def __init__(self):
        self.topology, self.name = Topology(), ""
class Reader:
    def __init__(self, shards: Shards, topology: Topology, node: Node):
        self._shards.topology.others, self._shards.name, topology.others, self.topology, node.raft
""")
    assert whole_node_in(tree) == {"Node"}
    assert raft_in(tree) == ["fastkv.raft.log", "fastkv.raft.Membership"]
    assert sorted(reaches_in(tree, find_parts([tree]))) == ["node.raft", "self._shards.topology"]
    assert reaches_in(tree, find_parts([tree]), is_wiring=True) == ["node.raft"]


# -- callbacks (docs/adr/0184) -----------------------------------------------------------------------------------------

WIRED = "kv", "node", "storage", *ABOVE_A_NODE
OF_ONE_REQUEST = {
    "_cancel_watch", "_drained", "_on_body", "cancel_watch", "on_block", "on_close", "on_complete", "on_drained",
    "on_end", "on_half_close", "on_input", "produce",
}  # fmt: skip
"""These belong to one request or stream, and are set when that begins to wait for something."""
SWITCHED = {"hold", "on_command", "on_idle", "on_script_command"}
"""These are None unless a mode is on, such as MONITOR, so that compiled code makes no call otherwise."""
COMPILED_SLOTS = {
    "count_subscribers", "defer", "find_stored", "on_corrupt", "on_issue", "on_slow", "read_later", "server_commands",
}  # fmt: skip
"""Known exceptions: attributes of objects in `_core/`, which their owners set while the node is being built."""
OTHERS = {"_is_executor_idle"}
"""A bound method of an object that is replaced in each term. Keeping it saves a lookup by name."""


def is_function(declaration):
    return declaration.annotation is not None and ast.unparse(declaration.annotation).startswith("Callable[")


def callbacks_of(tree):
    """Return the names of the attributes that are declared as functions, or that store such a parameter."""
    targets = [each.target for each in nodes_of(tree, ast.AnnAssign) if is_function(each)]
    for constructor in constructors_in(tree):
        functions = {each.arg for each in nodes_of(constructor, ast.arg) if is_function(each)}
        targets += [target for target, value in assignments_in(constructor) if getattr(value, "id", "") in functions]
    return {each.attr for each in targets if isinstance(each, ast.Attribute)}


def constructors_in(tree):
    return [each for each in nodes_of(tree, ast.FunctionDef) if each.name == "__init__"]


def is_public_list_of_listeners(node):
    return re.fullmatch(r"on_\w+|([a-z]+_)?listeners|holders", getattr(node, "attr", ""))


def late_callbacks_in(tree, all_callbacks):
    """Yield the name of each callback that is set after its object's construction, and of each late subscription."""
    own = callbacks_of(tree)
    early = {node for each in constructors_in(tree) for node in all_nodes(each)}
    for each in nodes_of(tree, ast.Attribute):
        if isinstance(each.ctx, ast.Store):
            is_callback = last_name(each).startswith("on_") or each.attr in (own if is_of_self(each) else all_callbacks)
            if is_callback and not (each in early and is_of_self(each)):
                yield each.attr
        elif each.attr == "append" and each not in early and is_public_list_of_listeners(each.value):
            yield last_name(each.value)


def test_no_callback_is_assigned_after_construction():
    """A callback that is assigned later needs a default that does nothing, so nothing shows that it was forgotten."""
    trees = trees_in(*WIRED, "_core")
    stubs = [ast.parse(path.read_text()) for path in (PACKAGE / "_core").rglob("*.pyi")]
    callbacks = {each.target.id for stub in stubs for each in nodes_of(stub, ast.AnnAssign) if is_function(each)}
    callbacks = callbacks.union(*map(callbacks_of, trees.values()))
    found = {name: path for path, tree in trees.items() for name in late_callbacks_in(tree, callbacks)}
    allowed = OF_ONE_REQUEST | SWITCHED | COMPILED_SLOTS | OTHERS
    assert not {name: path for name, path in found.items() if name not in allowed}
    assert not allowed - found.keys(), "remove the exceptions that are not needed"


def test_the_check_of_callbacks_can_fail():
    tree = ast.parse("""
class Queue:
    def __init__(self, wake: Callable[[], None], log):
        self._wake, self.size = wake, 0
        self._wake = wake
        self.admit: Callable[[], bool] = bool
        log.on_change.append(self.clear)
        log.on_gap = self.clear
    def connect(self, other, wake):
        other.admit, other.size = self.admit, 1
        self._wake = wake
        other.listeners.append(self.clear)
""")
    assert sorted(late_callbacks_in(tree, callbacks_of(tree))) == ["_wake", "admit", "listeners", "on_gap"]
