"""A restored cluster issues only fencing tokens that are higher than those of the clusters before it."""

from pathlib import Path

import pytest

import fastkv
from tests.e2e.backup_helpers import new_cluster, restore, save
from tests.framework.cluster import Cluster, running_cluster

pytestmark = pytest.mark.e2e


def take_token(cluster: Cluster) -> int:
    with fastkv.connect(cluster.endpoints, timeout=60) as kv, kv.lock("job") as lock:
        return lock.token


def restored(source: Path, directory: Path, nodes: int = 1, *options: str) -> Cluster:
    cluster = new_cluster(directory, nodes)
    for node in cluster:
        node.configure(history={"disk_bytes": 1 << 28})
        status, result = restore(source, cluster, node.node_id, "--yes", *options)
        assert status == 0, result
    cluster.start()
    return cluster


def test_tokens_increase_whichever_source_is_restored_next(tmp_path: Path) -> None:
    older, newer = tmp_path / "older", tmp_path / "newer"
    with running_cluster(tmp_path, 1) as lost:
        save(older, lost.endpoints)
        take_token(lost)
        save(newer, lost.endpoints)
        tokens = [take_token(lost)]
    for number, source in enumerate([newer, newer, older, lost.nodes["node-1"].data_path]):
        with restored(source, tmp_path / f"new-{number}") as cluster:
            tokens.append(take_token(cluster))
    assert tokens == sorted(set(tokens))
    assert tokens[1] - tokens[0] > 10**12


def test_all_nodes_skip_once_and_alike(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as lost:
        saved = save(tmp_path / "first", lost.endpoints)
    with restored(tmp_path / "first", tmp_path / "three", 3) as three:
        assert three.leader().health()["state_hash"] == saved["state_hash"]
        token = take_token(three)
        revision = three.wait_until_equal()["revision"]
        for node in three:
            node.kill()
        three.start()
        assert take_token(three) == revision + 1
        with fastkv.connect(three.endpoints, timeout=60) as kv:
            assert next(kv.watch(prefix="fastkv/", after=token - 1)).revision == token
            with pytest.raises(fastkv.Compacted):
                next(kv.watch(prefix="fastkv/", after=saved["revision"]))
        save(tmp_path / "second", three.endpoints)
    with restored(tmp_path / "second", tmp_path / "one") as one:
        assert 10**12 < take_token(one) - token < 1.01 * 10**12, "only the time since the last restore is added"


def test_an_explicit_bump_is_exact(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as lost:
        take_token(lost)
        saved = save(tmp_path / "backup", lost.endpoints)
    with restored(tmp_path / "backup", tmp_path / "new", 1, "--bump-revision", "0") as cluster:
        assert take_token(cluster) == saved["revision"] + 1
