"""The examples of docs/python.md run, against a real node."""

import re
from pathlib import Path

import pytest

import fastkv

PAGE = Path(__file__).parents[2] / "docs" / "python.md"
EXAMPLES = re.findall(r"```python\n(.*?)```", PAGE.read_text(), flags=re.DOTALL)


def test_every_example_of_the_page_runs(address: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert len(EXAMPLES) == 9
    namespace: dict[str, object] = {}
    for example in EXAMPLES:
        exec(re.sub(r'"localhost:9001[^"]*"', repr(address), example), namespace)
    with fastkv.connect(address) as kv:
        assert kv.get("config").value == b"FIRST"
    assert capsys.readouterr().out.splitlines() == [
        "b'user:john' John Doe",
        "b'k0' b'v'", "b'k1' b'v'", "b'k10' b'v'",
        "['4', None]", "1 2",
        "[b'workers/host-1']", "False",
        "left: 4", "ordered",
        "put b'flags/dark' on", "delete",
    ]  # fmt: skip


def test_the_page_names_every_error_that_callers_meet() -> None:
    page = PAGE.read_text()
    for name in fastkv.__all__:
        value = getattr(fastkv, name)
        if isinstance(value, type) and issubclass(value, fastkv.FastKVError):
            assert f"`{name}`" in page or f"`fastkv.{name}`" in page, name


def test_each_error_is_listed_under_its_base_class() -> None:
    rows = re.findall(r"^\| (?:\*\*`(\w+)`\*\*|none) \|.*\|(.*)\|$", PAGE.read_text(), flags=re.MULTILINE)
    bases = [base for base, _ in rows if base]
    assert {"NotDone", "RequestError"} <= set(bases)
    for base, errors in rows:
        for name in re.findall(r"`([A-Z][a-z]\w+)`", errors):
            actual = [each for each in bases if issubclass(getattr(fastkv, name), getattr(fastkv, each))]
            assert actual == ([base] if base else []), name
