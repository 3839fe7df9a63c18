"""The load generator counts exactly, and terminates however the server behaves."""

import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.loadgen.workload import Workload
from fastkv.loadgen import runner
from tests.client.relay import (
    Relay,
    Request,
    cut,
    ignore,
    refuse,
    threaded,
)
from tests.framework.cluster import running_cluster

pytestmark = pytest.mark.long

NEVER_S = 3600.0
"""Longer than pytest's timeout, so a run that ends only by this limit fails its test."""


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Relay]:
    with running_cluster(tmp_path, 1, in_process=True) as cluster, threaded(Relay(cluster, *cluster, {})) as relay:
        yield relay


def puts() -> Workload:
    return Workload({"put": 1})


def keys_of(node: Relay, opcode: int) -> Counter[bytes]:
    return Counter(request.key for request in node.received(opcode))


@pytest.mark.sample
def test_fill_writes_every_key_once_with_a_unique_value(node: Relay) -> None:
    result = runner.fill(node.address, keys=500, value_bytes=64, connections=3, depth=7)
    assert (result["count"], result["ok"], result["errors"], result["lost"]) == (500, 500, {}, 0)
    assert sorted(node.stored()) == [f"key-{i:012}".encode() for i in range(500)]
    values = set(node.stored().values())
    assert len(values) == 500
    assert {len(value) for value in values} == {64}


def test_missing_keys_are_counted_separately(node: Relay) -> None:
    runner.fill(node.address, keys=50)
    result = runner.run(node.address, Workload({"get": 1}, keys=100), connections=2, depth=4, count=1000)
    gets, stored = keys_of(node, Opcode.GET), node.stored()
    missing = sum(count for key, count in gets.items() if key not in stored)
    assert (result["ok"], result["missing"]) == (1000 - missing, missing)
    assert 300 < missing < 700  # half of the keys, uniformly


def test_mix_follows_its_ratio_and_seed(node: Relay) -> None:
    def run(seed: int) -> tuple[int, Counter[bytes]]:
        node.requests.clear()
        runner.run(node.address, Workload({"get": 0.9, "put": 0.1}, keys=64, seed=seed, value_bytes=0), count=1000)
        return len(node.received(Opcode.GET)), keys_of(node, Opcode.PUT)

    reads, writes = run(7)
    assert 850 < reads < 950
    assert reads + sum(writes.values()) == 1000
    assert run(7) == (reads, writes)
    assert run(8) != (reads, writes)


@pytest.mark.parametrize(("connections", "depth"), [(1, 1), (1, 16), (5, 1), (4, 8)])
def test_depth_requests_are_in_flight_on_every_connection(node: Relay, connections: int, depth: int) -> None:
    held: list[Request] = []
    most = 0

    def hold(request: Request) -> None:
        nonlocal most
        held.append(request)
        most = max(most, len(held))
        if len(held) == connections * depth:
            for kept in held:
                kept.serve()
            held.clear()

    node.on[Opcode.PUT] = hold
    count = 10 * connections * depth
    result = runner.run(node.address, puts(), connections=connections, depth=depth, count=count)
    assert result["ok"] == count
    assert most == connections * depth


def test_full_socket_buffer_is_waited_for(node: Relay) -> None:
    # 256 values of 32 KiB exceed the socket buffer.
    result = runner.run(node.address, Workload({"put": 1}, value_bytes=32_000, keys=1000), depth=256, count=600)
    assert result["ok"] == 600
    assert all(len(request.body) == 4 + 16 + 32_000 for request in node.received(Opcode.PUT))


def test_errors_are_counted_by_status(node: Relay) -> None:
    statuses = [Status.NO_LEADER, Status.OVERLOADED, Status.OK, Status.OVERLOADED]
    node.on[Opcode.PUT] = lambda request: request.reply(statuses[len(node.received(Opcode.PUT)) % 4], b"12345678")
    result = runner.run(node.address, puts(), count=400)
    assert result["errors"] == {"NO_LEADER": 100, "OVERLOADED": 200}
    assert result["ok"] == 100
    assert result["throughput"] == pytest.approx(100 / result["seconds"])


def test_forwarded_responses_are_counted(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, in_process=True) as cluster:
        assert runner.run(cluster.followers()[0].endpoint, puts(), count=10)["forwarded"] == 10


def test_disconnect_loses_in_flight_requests_and_ends_the_run(node: Relay) -> None:
    def cut_at_ten(request: Request) -> None:
        if len(node.received(Opcode.PUT)) == 10:
            request.link.cut()
        elif len(node.received(Opcode.PUT)) < 10:
            request.serve()

    node.on[Opcode.PUT] = cut_at_ten
    result = runner.run(node.address, puts(), depth=4, count=1000)
    assert result["ok"] + result["lost"] <= 13
    assert 1 <= result["lost"] <= 4


@pytest.mark.parametrize(
    "garbage",
    [
        encode_frame(Opcode.PUT, FrameFlag.RESPONSE, 0, 99, b""),
        encode_frame(Opcode.GET, FrameFlag.RESPONSE, 0, 0, b""),
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
    ],
    ids=["no such request", "another kind", "no frame"],
)
def test_unexpected_response_closes_the_connection(node: Relay, garbage: bytes) -> None:
    node.on[Opcode.PUT] = lambda request: request.link.write(garbage)
    result = runner.run(node.address, puts(), count=10, max_seconds=60)
    assert result["ok"] == 0
    assert (result["lost"], result["unexpected"]) == (1, 1)


def test_time_limit_ends_the_run(node: Relay) -> None:
    result = runner.run(node.address, puts(), count=10**9, max_seconds=0.2)
    assert 0 < result["count"] == result["ok"] < 10**9


def test_a_run_without_time_sends_one_request(node: Relay) -> None:
    assert runner.run(node.address, puts(), count=10**9, max_seconds=1e-9)["ok"] == 1


def test_progress_callback_is_called_and_its_exception_ends_the_run(node: Relay) -> None:
    reported: list[int] = []
    runner.run(node.address, puts(), count=10**9, max_seconds=1.0, on_progress=reported.append)
    assert reported
    assert reported == sorted(reported)

    def stop(done: int) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        runner.run(node.address, puts(), count=10**9, max_seconds=30, on_progress=stop)


def test_progress_callback_can_stop_the_run(node: Relay) -> None:
    result = runner.run(node.address, puts(), count=10**9, max_seconds=NEVER_S, on_progress=lambda done: done > 100)
    assert result["count"] == result["ok"] > 100
    assert result["unanswered"] == 0


def test_rejected_hello_reports_the_server_message(node: Relay) -> None:
    node.on[Opcode.HELLO] = refuse(Status.UNAUTHENTICATED, b"who are you?")
    with pytest.raises(ConnectionError, match="who are you"):
        runner.run(node.address, puts(), count=1)


@pytest.mark.parametrize(
    "wrong",
    [
        {"connections": 0},
        {"depth": 0},
        {"max_seconds": 0},
        {"rate": 0},
        {"rate": -1.0},
        {"connections": 64, "depth": 1 << 20},
    ],
    ids=str,
)
def test_invalid_parameters_are_rejected(node: Relay, wrong: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="must"):
        runner.run(node.address, puts(), **wrong)
    assert not node.received(Opcode.PUT)


# -- mixes -------------------------------------------------------------------------------------------------------------


def test_operations_are_counted_by_kind(node: Relay) -> None:
    runner.fill(node.address, keys=200)
    node.requests.clear()
    mix = Workload({"get": 2, "put": 1, "scan": 1, "insert": 1}, keys=200)
    result = runner.run(node.address, mix, connections=2, depth=3, count=500)
    kinds = {kind: output["count"] for kind, output in result["operations"].items()}
    assert result["ok"] == sum(kinds.values()) == 500
    assert kinds["get"] == len(node.received(Opcode.GET))
    assert kinds["scan"] == len(node.received(Opcode.SCAN))
    assert kinds["put"] + kinds["insert"] == len(node.received(Opcode.PUT))
    assert len(node.stored()) == 200 + kinds["insert"]
    slowest = max(output["latency_us"]["max"] for output in result["operations"].values())
    assert slowest == result["latency_us"]["max"] == result["curve_us"][-1][1]


def test_modify_reads_a_key_and_then_writes_it(node: Relay) -> None:
    runner.fill(node.address, keys=20)
    node.requests.clear()
    result = runner.run(node.address, Workload({"modify": 1}, keys=20), connections=2, depth=2, count=100)
    assert (result["count"], result["operations"]["modify"]["count"]) == (100, 100)
    assert keys_of(node, Opcode.GET) == keys_of(node, Opcode.PUT)
    assert len(node.received(Opcode.PUT)) == 100


def test_modify_does_not_write_after_a_failed_read(node: Relay) -> None:
    node.on[Opcode.GET] = refuse(Status.NO_LEADER)
    result = runner.run(node.address, Workload({"modify": 1}), count=10)
    assert result["errors"] == {"NO_LEADER": 10}
    assert not node.received(Opcode.PUT)


def test_connections_are_spread_over_the_endpoints(node: Relay) -> None:
    assert runner.run(f"{node.address},{node.real.endpoint}", puts(), connections=4, count=400)["ok"] == 400
    assert len({request.link for request in node.received(Opcode.PUT)}) == 2


# -- open-loop loads ---------------------------------------------------------------------------------------------------


def test_open_loop_sends_at_its_rate(node: Relay) -> None:
    result = runner.run(node.address, puts(), connections=3, depth=100, rate=500.0, count=10**6, max_seconds=2.0)
    due = result["ok"] + result["unsent"] + result["unanswered"]
    assert 850 < due < 1150
    assert result["ok"] > 0
    assert result["lost"] == 0
    links = Counter(request.link for request in node.received(Opcode.PUT))
    assert len(links) == 3
    assert max(links.values()) - min(links.values()) < 100      # round-robin


def test_open_loop_stops_at_its_count(node: Relay) -> None:
    result = runner.run(node.address, puts(), depth=10, rate=2000.0, count=100, max_seconds=NEVER_S)
    assert result["count"] == result["ok"] == 100


def test_open_loop_latency_includes_stalls(node: Relay) -> None:
    stall_s = 1.5

    def stall_once(request: Request) -> None:
        if len(node.received(Opcode.PUT)) == 50:
            time.sleep(stall_s)         # blocks the whole node
        request.serve()

    node.on[Opcode.PUT] = stall_once
    opened = runner.run(node.address, puts(), rate=500.0, count=500, max_seconds=60.0)
    # One request is in flight at a time. About 450 were scheduled during the stall and waited for over a third of it.
    assert opened["ok"] == 500
    assert opened["latency_us"]["max"] >= stall_s * 1e6
    assert dict_of(opened["curve_us"])[75.0] > stall_s * 1e6 / 8
    node.requests.clear()
    closed = runner.run(node.address, puts(), count=500, max_seconds=60.0)
    assert closed["latency_us"]["max"] >= stall_s * 1e6
    assert closed["latency_us"]["p99"] < stall_s * 1e6          # only one request saw the stall


def dict_of(curve: list[tuple[float, float]]) -> dict[float, float]:
    return dict(curve)


def test_unsent_requests_are_counted(node: Relay) -> None:
    node.on[Opcode.PUT] = ignore
    result = runner.run(
        node.address, puts(), depth=5, rate=1000.0, count=10**6, max_seconds=0.5,
        on_progress=lambda done: None,
    )  # fmt: skip
    assert result["unanswered"] == 5
    assert result["unsent"] > 350


def test_open_loop_stops_when_its_last_connection_closes(node: Relay) -> None:
    node.on[Opcode.PUT] = cut
    result = runner.run(node.address, puts(), connections=2, depth=2, rate=500.0, count=10**6, max_seconds=NEVER_S)
    assert result["ok"] == 0
    assert 2 <= result["lost"] <= 4
