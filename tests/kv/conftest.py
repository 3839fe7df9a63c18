"""Fixtures for the tests of the state machine."""

import pytest

from tests.storage.stores import OpenStore


@pytest.fixture
def opened(tmp_path):
    with OpenStore(tmp_path, map_bytes=1 << 30) as store:
        yield store
