"""The tables in docs/redis-failover.md list exactly the clients that the tests run, or whose commands they send."""

import pytest

from tests.redis import sentinel_models
from tests.redis.clients import cluster_models
from tests.redis.clients.guide import CLUSTER, ROWS, RUNS_CLIENT, RUNS_COMMANDS, SENTINEL
from tests.redis.clients.writers import LIBRARIES

MODELS = {SENTINEL: sentinel_models.MODELS, CLUSTER: cluster_models.MODELS}
UNSUPPORTED = {
    SENTINEL: {"Valkey GLIDE", "redis-clustering", "redis-cluster-client"},
    CLUSTER: {"Redigo", "redis-rb", "redis-client"},
}


@pytest.mark.parametrize("method", MODELS)
def test_each_client_has_one_row_that_says_how_it_is_tested(method: str) -> None:
    libraries = [(name, RUNS_CLIENT) for name in LIBRARIES.keys() - UNSUPPORTED[method]]
    models = [(name, RUNS_COMMANDS) for name in MODELS[method]]
    assert sorted((row.client, row.test) for row in ROWS if row.method == method) == sorted(libraries + models)
