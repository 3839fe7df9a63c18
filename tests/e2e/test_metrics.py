"""Every metric of a real node is true, and moves when what it tells of happens."""

import http.client
import json
import platform
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

import fastkv
from fastkv.version import __version__
from tests.e2e.scrape import Scrape
from tests.framework.apis import Api, Binary, Http
from tests.framework.cluster import Cluster, Node, eventually, paused, running_cluster

pytestmark = pytest.mark.e2e

WITHIN_S = 60.0
# Long limits, so that nothing expires while a test inspects it.
CONFIG = """
storage:
  checkpoint_age_s: 1
limits:
  leader_wait_ms: 40000
  request_timeout_ms: 60000
  snapshot_ttl_s: 300
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes for all tests of this file; each leaves them running and with a leader."""
    with running_cluster(tmp_path_factory.mktemp("metrics"), extra=CONFIG) as started:
        yield started


def until(node: Node, condition: Callable[[Scrape], bool], what: str) -> Scrape:
    """Scrape until the metrics say so."""

    def probe() -> Scrape | None:
        scrape = Scrape(node)
        return scrape if condition(scrape) else None

    return eventually(probe, within_s=WITHIN_S, what=what)


# -- requests ----------------------------------------------------------------------------------------------------------


def requests(scrape: Scrape, op: str, code: str = "OK") -> float:
    return scrape.of("requests_total", op=op, code=code)


@pytest.mark.parametrize("through", ["leader", "follower"])
@pytest.mark.parametrize(("api", "own"), [(Binary, ["hello", "session"]), (Http, ["metrics"])])
def test_requests_are_counted_and_timed(cluster: Cluster, through: str, api: type[Api], own: list[str]) -> None:
    def increase(name: str, **labels: str) -> float:
        return after.of(name, **labels) - before.of(name, **labels)

    def put_at_revision_1(kv: fastkv.Client) -> None:
        kv.put("no", "v", if_revision=1)

    node = cluster.leader() if through == "leader" else cluster.followers()[0]
    before = Scrape(node)
    with api(node) as client:
        for _ in range(20):
            client.put("counted", b"v")
        with pytest.raises(fastkv.FastKVError, match="does not exist"):
            client.send("PUT /kv/no?if_revision=1", b"v") if api is Http else client.send(put_at_revision_1)
        assert [client.get("counted"), client.delete("counted"), client.get("counted")] == [b"v", True, None]
        assert client.keys("counted") == []
        assert node.request("GET", "/nowhere")[0] == 404
        after = Scrape(node)
    for op, codes in {
        "put": {"OK": 20, "PRECONDITION_FAILED": 1}, "get": {"OK": 1, "KEY_NOT_FOUND": 1}, "delete": {"OK": 1},
        "other": {"NOT_FOUND": 1}, **{op: {"OK": 1} for op in ("scan", *own)},
    }.items():  # fmt: skip
        assert {code: increase("requests_total", op=op, code=code) for code in codes} == codes, op
        assert increase("request_duration_seconds_count", op=op) == sum(codes.values()), op


@pytest.mark.parametrize(
    ("said", "code"), [(b"GET / HTTP/1.1\r\n\r\n", "INVALID_REQUEST"), (b"\xff" * 16, "FRAME_TOO_LARGE")]
)
def test_protocol_errors_are_counted(cluster: Cluster, said: bytes, code: str) -> None:
    node = cluster.leader()
    before = Scrape(node)
    with socket.create_connection(("127.0.0.1", node.raft_port), timeout=WITHIN_S) as plain:
        plain.sendall(said)
        while plain.recv(4096):
            continue
    after = Scrape(node)
    assert requests(after, "other", code) - requests(before, "other", code) == 1


def test_connections(cluster: Cluster) -> None:
    node = cluster.leader()
    until(node, lambda scrape: scrape.of("connections", kind="peer") == 2, "a connection of each peer")
    until(node, lambda scrape: scrape.of("connections", kind="client") == 0, "clients of before to be gone")
    idle = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=WITHIN_S)
    with fastkv.connect(node.endpoint, follow_leader=False) as kv:
        kv.status()
        idle.request("GET", "/livez")
        idle.getresponse().read()
        shown = Scrape(node)
        assert shown.of("connections", kind="client") == 1
        assert shown.of("connections", kind="http") >= 2, "the idle one, and the scrape"
    idle.close()
    until(node, lambda scrape: scrape.of("connections", kind="client") == 0, "the client to be gone")


# -- storage and consensus ---------------------------------------------------------------------------------------------


def test_writes_show_in_log_store_and_indexes(cluster: Cluster) -> None:
    cluster.wait_until_equal()
    before = {node.node_id: Scrape(node) for node in cluster}
    leader = cluster.leader()
    for number in range(30):
        leader.put(f"write/{number}", "v" * 1000)
    # A node may apply an entry that the others have synced before its own log has it.
    awaited = {"keys": 30, "wal_batch_entries_sum": 30, "checkpoint_duration_seconds_count": 1}
    for node in cluster:
        old = before[node.node_id]
        new = until(
            node,
            lambda now, old=old: all(now[name] >= old[name] + increase for name, increase in awaited.items()),
            "the keys, their log entries, and a checkpoint",
        )
        for name in ("raft_commit_index", "raft_applied_index", "raft_proposals_committed_total",
                     "raft_proposals_applied_total"):  # fmt: skip
            assert new[name] - old[name] >= 30, name
        assert new["raft_applied_index"] <= new["raft_commit_index"]
        assert new["wal_fsync_duration_seconds_count"] > old["wal_fsync_duration_seconds_count"]
        assert new["wal_fsync_duration_seconds_sum"] > old["wal_fsync_duration_seconds_sum"]
        assert new["wal_batch_entries_count"] > old["wal_batch_entries_count"]
        assert new["checkpoint_duration_seconds_sum"] > old["checkpoint_duration_seconds_sum"]
        file = node.data_path / "store" / "data.mdb"
        until(node, lambda now, file=file: now["store_bytes"] == file.stat().st_size, "the size of the store")
        assert new["wal_bytes"] > 0
        assert 0 < new["disk_free_bytes"] < new["disk_bytes"]
        assert (new["raft_proposals_pending"], new["server_refuses_writes"], new["state_alarm"]) == (0, 0, 0)
        assert (new["watchers"], new["cluster_time_known"]) == (0, 1)


def test_an_open_scan(cluster: Cluster) -> None:
    node = cluster.leader()
    for number in range(3):
        node.put(f"scan/{number}", "v")
    assert Scrape(node)["snapshot_open"] == 0
    page = node.request("GET", "/kv?prefix=scan/&limit=2")[1]
    assert Scrape(node)["snapshot_open"] == 1
    assert node.request("GET", f"/kv?cursor={page['cursor']}")[1]["count"] == 1
    assert Scrape(node)["snapshot_open"] == 0


def test_build_and_process(cluster: Cluster) -> None:
    for node in cluster:
        shown = Scrape(node)
        assert shown.of("build_info", version=__version__, python=platform.python_version()) == 1
        assert shown["process_resident_memory_bytes"] > 1 << 20
        assert 10 < shown["process_open_fds"] < shown["process_max_fds"]


# -- who leads ---------------------------------------------------------------------------------------------------------


def test_the_leader_and_its_changes(cluster: Cluster) -> None:
    before = {node.node_id: Scrape(node) for node in cluster}
    assert sum(scrape["server_is_leader"] for scrape in before.values()) == 1
    assert before[cluster.leader().node_id]["server_is_leader"] == 1
    old = cluster.leader()
    heir = cluster.followers()[0]
    assert old.request("POST", "/cluster/leader", json.dumps({"to": heir.node_id}).encode())[0] == 200
    for node in cluster:
        known = before[node.node_id]
        shown = until(
            node, lambda now, known=known: now["server_leader_changes_total"] > known["server_leader_changes_total"],
            "the change",
        )  # fmt: skip
        assert shown["server_has_leader"] == 1
        assert shown["raft_term"] > known["raft_term"]
        assert shown["server_leader_changes_total"] - known["server_leader_changes_total"] <= (
            shown["raft_term"] - known["raft_term"]
        ), "a term has one leader at most"
    until(heir, lambda now: now["server_is_leader"] == 1, "the heir to lead")
    until(old, lambda now: now["server_is_leader"] == 0, "the old leader to know")


def test_round_trips_grow_while_a_peer_is_silent(cluster: Cluster) -> None:
    leader, (first, second) = cluster.leader(), cluster.followers()
    others = {first.node_id, second.node_id}
    shown = until(
        leader, lambda now: set(now.labelled("peer_round_trip_seconds", "peer")) == others, "a round trip to each peer"
    )
    assert all(0 < seconds < WITHIN_S for seconds in shown.labelled("peer_round_trip_seconds", "peer").values())
    with paused(first):
        until(leader, lambda now: now.of("peer_round_trip_seconds", peer=first.node_id) > 1, "the silence to show")
        assert Scrape(leader)["server_has_leader"] == 1
    until(leader, lambda now: 0 < now.of("peer_round_trip_seconds", peer=first.node_id) < 1, "the answer to show")


@pytest.mark.long
def test_without_a_majority_there_is_no_leader_and_writes_fail(cluster: Cluster) -> None:
    alone, others = cluster.leader(), cluster.followers()
    before = Scrape(alone)
    assert before["server_has_leader"] == 1
    with ExitStack() as pause:
        pause.enter_context(paused(*others))
        # Taken by a leader that can reach nobody any more, which cannot know what will become of it; or by no leader,
        # where this test was kept waiting for so long that it has given up already.
        status, answer = alone.request("PUT", "/kv/lost", b"v", timeout_s=2 * WITHIN_S)
        code = answer["code"]
        assert (status, code) in ((504, "OUTCOME_UNKNOWN"), (503, "NO_LEADER"))
        shown = Scrape(alone)
        assert shown["raft_proposals_failed_total"] == before["raft_proposals_failed_total"] + 1
        assert requests(shown, "put", code) == requests(before, "put", code) + 1
        assert (shown["server_has_leader"], shown["server_is_leader"], shown["raft_proposals_pending"]) == (0, 0, 0)
        with socket.create_connection(("127.0.0.1", alone.http_port), timeout=WITHIN_S) as client:
            client.sendall(b"PUT /kv/kept HTTP/1.1\r\nHost: [::1]\r\nConnection: close\r\nContent-Length: 1\r\n\r\nv")
            until(alone, lambda now: now["raft_proposals_pending"] == 1, "the write to wait for a leader")
            pause.close()
            assert client.recv(64).startswith(b"HTTP/1.1 201 ")
    shown = until(alone, lambda now: now["server_has_leader"] == 1, "a leader")
    assert shown["raft_proposals_pending"] == 0
    assert shown["raft_proposals_failed_total"] == before["raft_proposals_failed_total"] + 1
