"""Deployments for one test, and for a module."""

import pytest

from tests.shards.deployment import Deployment


@pytest.fixture
def deployment(tmp_path):
    with Deployment(tmp_path) as made:
        yield made


@pytest.fixture(scope="module")
def three_shards(tmp_path_factory):
    with Deployment(tmp_path_factory.mktemp("shards"), secure=True) as made:
        made.start(a=3, b=1, c=1)
        yield made


@pytest.fixture
def shards(three_shards):
    """Three empty shards with TLS and authentication."""
    with three_shards.redis() as client:
        client.flushall()
    return three_shards
