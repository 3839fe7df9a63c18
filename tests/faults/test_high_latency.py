"""A node whose network latency exceeds the election timeout still follows and serves requests."""

from pathlib import Path

import pytest

from fastkv.chaos.injection.proxy import Rule
from tests.e2e.background import LIMIT_S
from tests.framework.cluster import FAST_ELECTIONS, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

FAR = Rule(delay_s=0.35)
"""One way; an election timeout is 100 ms, and a question is put again after as long."""


@pytest.mark.parametrize("consistency", ["linearizable", "lease"])
@pytest.mark.sample
def test_requests_complete_on_a_node_whose_latency_exceeds_the_election_timeout(
    tmp_path: Path, consistency: str
) -> None:
    with running_cluster(tmp_path, proxied=True, extra=FAST_ELECTIONS) as cluster:
        near = cluster.leader()
        far = next(node for node in cluster if node is not near)
        cluster.network.set_around(far, [node for node in cluster if node is not far], FAR)
        for number in range(3):
            for node in (far, near):
                value = f"{number} on {node.node_id}"
                eventually(lambda: node.put("k", value)[0] in (200, 201), within_s=LIMIT_S, what="a write")  # noqa: B023
                status, answer = eventually(
                    lambda: said if (said := far.get("k", f"?consistency={consistency}"))[0] == 200 else None,
                    within_s=LIMIT_S, what="a read on the node that is far away",
                )  # fmt: skip
                assert answer["value"] == value, status
