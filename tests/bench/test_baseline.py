"""The C baseline stores every acknowledged write in a majority of the logs."""

import pytest

from bench.compare.baseline import Baseline, BaselineResp
from bench.compare.loads import Data, Load
from bench.processes import Servers

pytestmark = pytest.mark.long


@pytest.mark.e2e
@pytest.mark.sample
def test_acknowledged_writes_are_in_two_logs(tmp_path):
    baseline, data = Baseline(), Data(keys=1, value_bytes=128)
    with Servers(tmp_path) as servers:
        baseline.start(tmp_path, servers)
        baseline.fill(data)
        completed = sum(baseline.run(Load.parse(load), data, 0.1).operations for load in ("put-c1", "put-c64"))
    assert completed >= 65
    assert [log.read_bytes().count(b"v") for log in tmp_path.glob("*.wal")].count(completed * 144) >= 2


@pytest.mark.e2e
def test_redis_benchmark_can_be_the_client(tmp_path):
    baseline, data = BaselineResp(), Data(keys=1, value_bytes=128)
    with Servers(tmp_path) as servers:
        baseline.start(tmp_path, servers)
        baseline.fill(data)
        completed = baseline.run(Load.parse("put-c64"), data, 0.1).operations
    assert sum(log.read_bytes().count(b"SET") >= completed for log in tmp_path.glob("*.wal")) >= 2
