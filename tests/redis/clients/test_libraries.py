"""Real clients, with the settings of docs/redis-failover.md, resume after the leader fails and lose no write."""

from pathlib import Path

import pytest

from tests.framework.cluster import Node
from tests.redis.clients.guide import CLUSTER, ROWS, RUNS_CLIENT, Row
from tests.redis.clients.scenario import FAULTS, Scenario, writing_clients
from tests.redis.clients.writers import LIBRARIES

pytestmark = [pytest.mark.e2e, pytest.mark.needs("node"), pytest.mark.needs("php"), pytest.mark.needs("ruby")]

REAL = [row for row in ROWS if row.test == RUNS_CLIENT]
COMPILED = [row for row in REAL if LIBRARIES[row.client].runtime == "go"]
INTERPRETED = [row for row in REAL if row not in COMPILED]


def check_failover(scenario: Scenario, fault: str) -> Node:
    """Fail the leader, check every client, and return the failed node."""
    failed = scenario.fail_leader(fault)
    for row in scenario.writers:
        scenario.wait_until_resumed(row)
        assert not scenario.find_lost_writes(row), str(row)
    return failed


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("rows", [
    pytest.param(INTERPRETED, id="interpreted"),
    pytest.param(COMPILED, id="compiled", marks=[pytest.mark.long, pytest.mark.needs("go")]),
])  # fmt: skip
def test_clients_resume_and_lose_no_write(tmp_path: Path, rows: list[Row], fault: str) -> None:
    with writing_clients(tmp_path, rows) as scenario:
        check_failover(scenario, fault)


@pytest.mark.long
@pytest.mark.needs("go")
@pytest.mark.parametrize("fault", ["killed", "stopped"])
def test_clients_return_to_nodes_that_have_failed_before(tmp_path: Path, fault: str) -> None:
    with writing_clients(tmp_path, REAL) as scenario:
        for _ in range(4):
            scenario.start_node(check_failover(scenario, fault))


@pytest.mark.long
def test_cluster_clients_discover_the_other_nodes_from_the_leader(tmp_path: Path) -> None:
    rows = [row for row in REAL if row.method == CLUSTER and row.client in ("redis-py", "Valkey GLIDE", "ioredis")]
    with writing_clients(tmp_path, [row._replace(recreate=False) for row in rows], addresses=1) as scenario:
        check_failover(scenario, "killed")
