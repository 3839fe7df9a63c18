"""A read of a large value waits for memory, without delaying the other reads."""

import pytest

from fastkv._core.codes import Consistency, Status
from fastkv.node.requests.reads import MAX_POSTPONED
from tests.node.conftest import Bench

pytestmark = pytest.mark.parametrize("consistency", [Consistency.LINEARIZABLE, Consistency.STALE_READ])

VALUE = bytes(70_000)


@pytest.fixture
def bench():
    made = Bench(("node-1",), value_limit_bytes=1 << 20, open_limit_bytes=1 << 20)
    made.lead()
    made.put(b"large", VALUE)
    made.node.run_iteration()
    made.sync()
    made.has_memory = False
    return made


@pytest.mark.parametrize(("gets_memory", "expected"), [(True, Status.OK), (False, Status.TIMEOUT)])
def test_a_large_read_waits_until_there_is_memory_or_it_times_out(bench, consistency, gets_memory, expected):
    large, small = bench.get(b"large", consistency), bench.get(b"small", consistency)
    bench.node.run_iteration()
    assert (len(large), len(small)) == (0, 1)
    bench.has_memory = gets_memory
    for _ in range(1000):
        bench.node.tick(1)
        bench.node.run_iteration()
    ((status, _, _, payload),) = large
    assert (status, payload.endswith(VALUE)) == (expected, gets_memory)


def test_the_number_of_waiting_reads_is_limited(bench, consistency):
    *waiting, last = [bench.get(b"large", consistency) for _ in range(MAX_POSTPONED + 1)]
    bench.node.run_iteration()
    bench.node.tick(1)
    bench.node.run_iteration()
    assert not any(waiting)
    assert last[0][0] == Status.OVERLOADED
