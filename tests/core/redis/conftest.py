"""Fixtures for the tests of the Redis engine."""

import pytest

from tests.api.redis.real_redis import RealRedis
from tests.core.redis.differential import DATABASES, Comparison


@pytest.fixture(scope="package")
def real_redis(tmp_path_factory):
    server = RealRedis(tmp_path_factory.mktemp("redis"), databases=DATABASES)
    yield server
    server.close()


@pytest.fixture
def compare(real_redis):
    """A function that compares the engine with Redis; see `differential.py`. The test needs the marker `installed`."""

    def run(generate, seed, *, count=1000, normalise=None, events=False):
        comparison = Comparison(real_redis, seed, normalise)
        if events:
            comparison.compare_events()
        comparison.run(generate, count)
        comparison.finish()

    return run
