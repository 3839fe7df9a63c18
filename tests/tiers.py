"""Assigns each test to one tier of scripts/test.sh, by its markers (see pyproject.toml) and fixtures."""

from __future__ import annotations

import pytest

TIERS = ("short", "integration", "long")
INTEGRATION_FIXTURES = {"server", "small_disk"}
"""Fixtures of tests/conftest.py that need PostgreSQL or root."""


def tier_of(item: pytest.Item) -> str:
    """Return the test's tier. A test without markers is short."""
    markers = {marker.name for marker in item.iter_markers()}
    if "long" in markers:
        return "long"
    if "smoke" in markers:
        return "short"
    fixtures = set(getattr(item, "fixturenames", ()))
    if markers & {"e2e", "integration", "needs"} or fixtures & INTEGRATION_FIXTURES:
        return "integration"
    return "short"
