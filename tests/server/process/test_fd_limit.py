"""How many connections a node takes depends on how many files it may have open."""

import resource
import socket
from pathlib import Path

import pytest

import fastkv
from fastkv.api.connection_limit import RESERVE
from fastkv.client.addresses import Address
from fastkv.config import Limits, NodeConfig
from fastkv.loadgen import runner
from fastkv.server.process.fd_limit import RESERVED, raise_limit
from tests.framework.cluster import Cluster, eventually

CONFIG = NodeConfig(limits=Limits(connections=10_000))


@pytest.fixture
def limits(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, int]]:
    """The limit as it is set last; the first one is to be given by the test."""
    held: list[tuple[int, int]] = []
    monkeypatch.setattr(resource, "getrlimit", lambda which: held[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda which, limit: held.append(limit))
    return held


@pytest.mark.parametrize("hard", [1_000_000, resource.RLIM_INFINITY])
def test_the_soft_limit_is_raised_as_far_as_it_is_needed(limits: list[tuple[int, int]], hard: int) -> None:
    limits.append((1024, hard))
    assert raise_limit(CONFIG) == 10_000
    assert limits[-1] == (2 * (10_000 + RESERVE) + RESERVED, hard)


@pytest.mark.parametrize("soft", [50_000, resource.RLIM_INFINITY])
def test_a_limit_that_is_high_enough_is_left_alone(limits: list[tuple[int, int]], soft: int) -> None:
    limits.append((soft, resource.RLIM_INFINITY))
    assert raise_limit(CONFIG) == 10_000
    assert len(limits) == 1


def test_a_low_hard_limit_bounds_the_connections_and_is_logged(
    limits: list[tuple[int, int]], caplog: pytest.LogCaptureFixture
) -> None:
    limits.append((1024, 4096))
    assert raise_limit(CONFIG) == (4096 - RESERVED) // 2 - RESERVE
    assert limits[-1] == (4096, 4096)
    assert "ulimit -Hn" in caplog.text
    limits.append((100, 100))
    assert raise_limit(CONFIG) == 1


@pytest.mark.e2e
def test_a_node_with_few_files_refuses_connections_and_keeps_writing(tmp_path: Path) -> None:
    held: list[socket.socket] = []
    with Cluster(tmp_path, 1, wrap=("prlimit", "--nofile=300:400")) as cluster:
        cluster.cleanup.callback(lambda: [each.close() for each in held])
        node = cluster.start()
        address = Address.parse(node.endpoint)
        with fastkv.connect(str(address)) as kv:
            kv.put("before", "1")
            with pytest.raises(ConnectionError, match=r"limits\.connections"):
                _connect_for_ever(address, held)
            assert len(held) == (400 - RESERVED) // 2 - RESERVE - 1
            assert kv.put("after", "2") > 1
            held.pop().close()
            eventually(lambda: runner.connect(address), ignoring=ConnectionError, what="a free slot").close()
        assert "the open file limit is 400" in node.log_text()


def _connect_for_ever(address: Address, held: list[socket.socket]) -> None:
    while True:
        held.append(runner.connect(address))
