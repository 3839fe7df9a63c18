"""Derives each test's tier, and how its processes start, from its markers (see pyproject.toml) and fixtures."""

import re
import zlib
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

TIERS = ("short", "integration", "long")
INTEGRATION_FIXTURES = {"server", "small_disk"}
"""Fixtures of tests/conftest.py that need PostgreSQL or root."""
REAL_START_MARKERS = {"real_start", "smoke", "alone"}
REAL_START_DIRECTORIES = ("tests/bench/", "tests/testing/")
"""The benchmarks measure memory and startup, and `fastkv.testing` starts its nodes for users."""
REAL_START_SAMPLE = 20
"""One in this many other tests also runs the real command."""


def tier_of(item: pytest.Item) -> str:
    """Return the test's tier. A test without markers is short, unless it uses Hypothesis."""
    markers = {marker.name for marker in item.iter_markers()}
    if "long" in markers:
        return "integration" if is_sample(item) else "long"
    if "smoke" in markers:
        return "short"
    fixtures = set(getattr(item, "fixturenames", ()))
    if markers & {"e2e", "integration", "needs"} or fixtures & INTEGRATION_FIXTURES:
        return "integration"
    return "integration" if is_hypothesis_test(item.obj) else "short"


def is_sample(item: pytest.Item) -> bool:
    """Return whether a `sample` marker selects this case: by its ID, or else as the test's first one."""
    marker, case = item.get_closest_marker("sample"), getattr(item, "callspec", None)
    if marker is None or case is None:
        return marker is not None
    return case.id in marker.args if marker.args else not any(case.indices.values())


def needs_real_start(item: pytest.Item) -> bool:
    """Return whether the test's processes must not be forked by the launcher. The sample is the same in every run."""
    if any(marker.name in REAL_START_MARKERS for marker in item.iter_markers()):
        return True
    return item.nodeid.startswith(REAL_START_DIRECTORIES) or zlib.crc32(item.name.encode()) % REAL_START_SAMPLE == 0


def has_no_short_test(path: Path) -> bool:
    """Return whether a module's source shows that the short tier need not import it."""
    source = path.read_text() if path.match("test_*.py") else ""
    is_marked = re.search(r"^pytestmark = \[?\s*pytest\.mark\.(e2e|integration|long|needs)\b", source, re.MULTILINE)
    return bool(is_marked) and "mark.smoke" not in source
