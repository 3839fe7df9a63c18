"""A cluster of the previous release that is still pinned below this release's oldest protocol version."""

import pytest

from fastkv.version import OLDEST_PROTOCOL_VERSION
from tests.fixtures import checkouts, features
from tests.framework.cluster import Cluster, eventually

pytestmark = [
    pytest.mark.e2e, pytest.mark.long, pytest.mark.sample, pytest.mark.timeout(1800),
    pytest.mark.xdist_group("releases"),
]  # fmt: skip

TOO_OLD = OLDEST_PROTOCOL_VERSION - 1


def test_an_upgraded_node_says_to_finalize_first_and_that_advice_works(tmp_path):
    previous = checkouts.build(checkouts.PREVIOUS)
    with Cluster(tmp_path, 3) as cluster:
        pinned, other, upgraded = cluster
        checkouts.start(pinned, previous, environment={"KV_PROTOCOL_VERSION": str(TOO_OLD)})
        eventually(pinned.listens, what="the pinned node")
        for node in other, upgraded:
            checkouts.start(node, previous)
        for node in cluster:
            features.wait_for_version(node, TOO_OLD)
        eventually(lambda: pinned.put("k", "old")[0] < 300, what="a write")

        assert upgraded.stop() == 0
        upgraded.start()
        assert upgraded.exit_status() == 1
        last = [line for line in upgraded.log_text().splitlines() if "critical" in line][-1]
        assert f"peer node-1 supports protocol versions only up to {TOO_OLD}" in last
        assert "finalize first" in last
        assert other.status()["protocol_version"] == TOO_OLD

        assert pinned.stop() == 0
        checkouts.start(upgraded, previous)
        checkouts.start(pinned, previous)
        for node in cluster:
            features.wait_for_version(node, OLDEST_PROTOCOL_VERSION)
        assert upgraded.stop() == 0
        upgraded.start()
        eventually(lambda: upgraded.put("later", "new")[0] < 300, what="a write through it", ignoring=OSError)
        assert upgraded.get("k")[1]["value"] == "old"
