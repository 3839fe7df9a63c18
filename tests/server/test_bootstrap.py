"""A new cluster elects its first leader without waiting for an election timeout."""

from pathlib import Path

from tests.framework.cluster import Cluster


def test_the_bootstrap_node_campaigns_once_a_bare_majority_is_linked(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3, settings={"raft": {"election_timeout_ms": 60_000}}, in_process=True) as cluster:
        first, second, _ = cluster
        second.start()
        first.start()
        assert cluster.leader(within_s=30) is first
