"""Nodes with different settings, as during a rolling change."""

from pathlib import Path

import pytest

from tests.framework.cluster import Cluster, eventually

pytestmark = pytest.mark.e2e


def test_a_leader_with_a_longer_election_timeout_serves_no_stale_lease_read(tmp_path: Path) -> None:
    with Cluster(tmp_path, proxied=True, extra="raft: {election_timeout_ms: 300}") as cluster:
        patient, *others = cluster
        patient.configure(raft={"election_timeout_ms": 60_000, "reads": "lease"}, limits={"request_timeout_ms": 1000})
        cluster.start()
        cluster.transfer_leadership(patient)
        eventually(lambda: patient.put("k", "old")[0] == patient.get("k")[0] == 200, within_s=60, what="the old value")
        with cluster.network.cut_off(patient, others):
            eventually(lambda: cluster.leader(among=others).put("k", "new")[0] == 200, within_s=60, what="a write")
            status, answer = patient.get("k")
            assert status in (503, 504), answer


@pytest.mark.long
def test_a_follower_with_small_frames_accepts_the_batches_of_a_leader_with_large_ones(tmp_path: Path) -> None:
    extra = "raft: {max_append_bytes: 8MiB}\nlimits: {memory_bytes: 4GiB}"
    with Cluster(tmp_path, proxied=True, extra=extra) as nodes:
        large, _, small = nodes
        limits = {"peer_frame_bytes": "2MiB", "client_frame_bytes": "1MiB", "value_bytes": "512KiB"}
        small.configure(raft={"election_timeout_ms": 2000, "max_append_bytes": "4KiB"}, limits=limits)
        nodes.start()
        nodes.transfer_leadership(large)
        small.kill()
        for number in range(20):
            assert large.put(f"k{number}", "v" * 400_000)[0] == 201
        small.start()
        eventually(lambda: small.listens() and small.get("k19")[0] == 200, within_s=30, what="the last key")
