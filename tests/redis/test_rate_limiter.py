"""A sliding-window rate limiter, which tells requests apart by TIME, admits exactly its limit."""

from concurrent.futures import ThreadPoolExecutor

import pytest

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

ADMIT = """
local now = redis.call('TIME')
if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[1]) then return 0 end
redis.call('ZADD', KEYS[1], now[1], now[1] .. now[2])
return 1
"""


def test_concurrent_pipelines_at_all_nodes_are_limited(nodes):
    def admitted(client):
        pipeline = client.pipeline(transaction=False)
        for _ in range(100):
            pipeline.eval(ADMIT, 1, "window", 100)
        return sum(pipeline.execute())

    with ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(admitted, [*nodes, nodes[0]])) == 100
