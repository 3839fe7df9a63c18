"""The table of capabilities, and the rule that no other Python module compares protocol versions."""

import ast
import re
from pathlib import Path

import pytest

from fastkv.model.capabilities import UNKNOWN, Capabilities, capabilities_of
from fastkv.version import PROTOCOL_VERSION

PACKAGE = Path(__file__).parents[2] / "fastkv"
EXCEPTIONS = {
    "wire/client.py": "the format of HELLO",
    "model/capabilities.py": "the table",
    "raft/membership.py": "the format of the version itself",
    "rdb/values.py": "the versions of Redis' encodings",
}
VERSION = re.compile(r"(version|status\.protocol|versions\.(cluster|in_log|newest|reported))$")
MAY_COMPARE = re.compile(r"_MIN_VERSION|(version|protocol|versions\.\w+) [<>=!]=? [1-9]|\d [<>=!]=? [\w.]*(vers|proto)")
"""Selects the files that are worth parsing."""
NAMES = [name for name in dir(UNKNOWN) if not name.startswith("_") and name != "version"]


def names_in(capabilities: Capabilities) -> set[str]:
    return {name for name in NAMES if getattr(capabilities, name)}


def is_version_test(left: ast.expr, right: ast.expr) -> bool:
    """A comparison with 0 only asks whether the version is known."""
    is_number = isinstance(right, ast.Constant) and type(right.value) is int and right.value > 0
    return ast.unparse(right).endswith("_MIN_VERSION") or (is_number and bool(VERSION.search(ast.unparse(left))))


def version_tests(source: str) -> list[str]:
    if not MAY_COMPARE.search(source):
        return []
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Compare):
            pairs = zip([node.left, *node.comparators], node.comparators, strict=False)
            if any(is_version_test(left, right) or is_version_test(right, left) for left, right in pairs):
                found.append(ast.unparse(node))
    return found


def test_only_the_table_compares_protocol_versions():
    found = {str(path.relative_to(PACKAGE)): version_tests(path.read_text()) for path in PACKAGE.rglob("*.py")}
    unexpected = {path: tests for path, tests in found.items() if tests and path not in EXCEPTIONS}
    assert not unexpected, "ask for a capability of fastkv/model/capabilities.py instead"
    assert [path for path in EXCEPTIONS if not found.get(path)] == [], "these exceptions are no longer needed"


@pytest.mark.parametrize(
    "source",
    ["v >= codes.TXN_MIN_VERSION", "0 < v < TXN_MIN_VERSION", "node.versions.cluster >= 9", "9 <= link.version",
     "status.protocol == 10", "service.protocol_version < 11"],
)  # fmt: skip
def test_the_check_sees_a_comparison(source):
    assert version_tests(source) == [source]


def test_a_version_keeps_the_capabilities_of_earlier_ones():
    assert names_in(UNKNOWN) == set()
    for version in range(1, PROTOCOL_VERSION + 1):
        assert names_in(capabilities_of(version - 1)) <= names_in(capabilities_of(version))
    assert names_in(capabilities_of(PROTOCOL_VERSION)) == set(NAMES)


def test_a_later_release_has_every_known_capability():
    assert capabilities_of(PROTOCOL_VERSION + 1) is capabilities_of(PROTOCOL_VERSION)
