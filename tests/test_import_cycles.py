"""No modules import each other in a circle, for type checking either: each can be read after those that it imports."""

import ast
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent

KNOWN = {
    frozenset(
        f"fastkv.raft.{name}"
        for name in (
            "busy", "conf_change", "election", "follower", "handlers", "leader", "leader_transfer", "promotion", "raft",
            "snapshots",
        )
    ): "each role is a file of functions over the one state of `Raft`, which calls them",
}
"""Modules that do, and why. One that is open again is struck off here."""

Graph = Mapping[str, set[str]]


def graph_of(sources: Mapping[str, tuple[str, bool]]) -> Graph:
    """What each module imports of the others: at the top, in a function, or for type checking only.

    `sources` has each module's text, and whether it is a package's own. A package counts as imported where a name of
    its own is asked for, and not with each of its modules.
    """
    return {name: set(_imports(name, *source, sources)) - {name} for name, source in sources.items()}


def _imports(name: str, text: str, is_package: bool, known: Mapping[str, object]) -> Iterator[str]:
    package = name.split(".") if is_package else name.split(".")[:-1]
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names if alias.name in known)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) - node.level + 1] if node.level else []
            module = ".".join([*base, *([node.module] if node.module else [])])
            for alias in node.names:
                target = f"{module}.{alias.name}"
                if target in known or module in known:
                    yield target if target in known else module


def reached(graph: Graph, start: str) -> dict[str, list[str]]:
    """Every module that one imports, directly or not, with the shortest way there."""
    ways: dict[str, list[str]] = {}
    edge = [[start]]
    while edge:
        following = [[*way, name] for way in edge for name in sorted(graph[way[-1]])]
        edge = []
        for way in following:
            if way[-1] not in ways:
                ways[way[-1]] = way
                edge.append(way)
    return ways


def circles(graph: Graph) -> dict[frozenset[str], str]:
    """The largest groups of modules that all import each other, directly or not, each with a shortest circle in it."""
    ways = {name: reached(graph, name) for name in graph}
    found: dict[frozenset[str], str] = {}
    for name in sorted(graph):
        if name in ways[name]:
            group = frozenset(other for other in ways[name] if name in ways[other])
            way = min((ways[one][one] for one in sorted(group)), key=len)
            found[group] = " → ".join(way)
    return found


def sources_of(package: Path) -> dict[str, tuple[str, bool]]:
    """By module name: Python sources, and the stubs of compiled ones."""
    sources = {}
    for path in sorted([*package.rglob("*.py"), *package.rglob("*.pyi")]):
        parts = path.relative_to(package.parent).with_suffix("").parts
        is_package = parts[-1] == "__init__"
        sources[".".join(parts[:-1] if is_package else parts)] = path.read_text(), is_package
    return sources


@pytest.fixture(scope="module")
def found() -> dict[frozenset[str], str]:
    return circles(graph_of(sources_of(ROOT / "fastkv")))


def test_no_modules_form_an_import_cycle(found: dict[frozenset[str], str]) -> None:
    new = [f"{way} (among {', '.join(sorted(group))})" for group, way in found.items() if not _is_known(group)]
    assert not new, "these import each other in a circle:\n" + "\n".join(new)


def _is_known(group: frozenset[str]) -> bool:
    return any(group <= known for known in KNOWN)


@pytest.mark.parametrize("known", KNOWN, ids=lambda known: min(known))
def test_every_known_cycle_still_exists(known: frozenset[str], found: dict[frozenset[str], str]) -> None:
    closed = {name for group in found if group <= known for name in group}
    assert closed == known, f"in no circle: strike these off KNOWN: {', '.join(sorted(known - closed))}"


def test_a_cycle_is_detected_wherever_its_imports_appear() -> None:
    sources = {
        "a": ("from a.b import x\nimport os", True),
        "a.b": ("if TYPE_CHECKING:\n    from a.c import f", False),
        "a.c": ("def f():\n    from . import d", False),
        "a.d": ("from .b import x\nfrom a import e", False),
        "a.e": ("import a.f", False),
        "a.f": ("from a import anything", False),
        "a.g": ("from a import b", False),
    }
    everything_but_g = frozenset(sources) - {"a.g"}
    assert circles(graph_of(sources)) == {everything_but_g: "a.b → a.c → a.d → a.b"}
    sources["a.f"] = "", False
    assert circles(graph_of(sources)) == {frozenset({"a.b", "a.c", "a.d"}): "a.b → a.c → a.d → a.b"}
