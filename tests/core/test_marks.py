"""Coverage marks fail a test that misses its branch, and each has a test."""

import re
from pathlib import Path

import pytest

from fastkv._core.marks import mark
from tests.marks import expect_mark


def names_in(directory: str, function: str) -> set[str]:
    sources = [path for path in (Path(__file__).parents[2] / directory).rglob("*") if path.suffix in (".py", ".pyx")]
    return {name for path in sources for name in re.findall(rf'[ @]{function}\("(.+?)"\)', path.read_text())}


def test_only_a_mark_within_the_block_counts() -> None:
    with expect_mark(__name__):
        mark(__name__)
    with pytest.raises(AssertionError, match="did not reach"), expect_mark(__name__):
        mark("another branch")


def test_the_tests_expect_exactly_the_marks_of_the_source() -> None:
    assert names_in("tests", "expect_mark") == names_in("fastkv", "mark")
