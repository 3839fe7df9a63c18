"""pytest fixtures. Enable them with `pytest_plugins = ["fastkv.testing.plugin"]` in the top-level conftest.py."""

import contextlib
import itertools
from collections.abc import Iterator

import pytest

from fastkv.client import Client
from fastkv.errors import InvalidDatabase, LeaseNotFound
from fastkv.testing import TemporaryCluster


@pytest.fixture
def fastkv_server() -> Iterator[TemporaryCluster]:
    """Start one node for this test alone."""
    with TemporaryCluster() as cluster:
        yield cluster


@pytest.fixture
def fastkv_cluster() -> Iterator[TemporaryCluster]:
    """Start three nodes for this test alone."""
    with TemporaryCluster(nodes=3) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _fastkv_shared_server() -> Iterator[TemporaryCluster]:
    with TemporaryCluster() as cluster:
        yield cluster


@pytest.fixture
def fastkv_client(_fastkv_shared_server: TemporaryCluster) -> Iterator[Client]:
    """Connect to a node that all tests share, after deleting its leases and the keys of all databases."""
    with _fastkv_shared_server.connect() as kv:
        for lease in kv.leases().leases:
            with contextlib.suppress(LeaseNotFound):    # expired in the meantime
                kv.revoke(lease.lease_id)
        kv.delete_all()
        with contextlib.suppress(InvalidDatabase):      # raised after the last database
            for db in itertools.count(1):
                if kv.scan(limit=1, keys_only=True, db=db).next_page():
                    with _fastkv_shared_server.connect(db=db) as other:
                        other.delete_all()
        yield kv
