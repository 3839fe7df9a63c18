"""A link is one-way only if the peer's statuses keep arriving while this node cannot send."""

from fastkv._core.codes import Status
from tests.node.conftest import Bench
from tests.node.peers import receive_status


def hear(bench: Bench, statuses: int) -> None:
    for _ in range(statuses):
        receive_status(bench, "node-2")
        bench.ticks(bench.node.parts.parameters.status_ticks)


def test_a_refused_link_is_reported_with_the_reason_until_it_is_up(three: Bench) -> None:
    three.wire.down = {"node-2", "node-3"}
    hear(three, 4)
    three.node.peers.refused_by("node-2", Status.OVERLOADED, "too many connections")
    [problem] = three.node.status().one_way_links.values()
    assert "node-2 refuses the connection: too many connections" in problem
    three.wire.down.clear()
    assert not three.node.status().one_way_links


def test_a_peer_that_stops_or_starts_is_not_reported(three: Bench) -> None:
    three.wire.down = {"node-2"}
    hear(three, 4)
    three.ticks(three.node.parts.parameters.status_expiry_ticks)
    assert not three.node.status().one_way_links
    hear(three, 2)
    assert not three.node.status().one_way_links
