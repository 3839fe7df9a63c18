"""A workload generates valid frames with the requested mix and key distribution."""

import math
from collections import Counter
from typing import Any

import pytest

from fastkv._core.codes import FRAME_HEADER_BYTES, Consistency, Kind, Opcode
from fastkv._core.frontend.frames import FrameReader
from fastkv._core.loadgen.workload import KINDS, Workload
from fastkv._core.log.command import decode_command
from fastkv.loadgen.runner import MIXES
from fastkv.wire.client import decode_scan_request
from fastkv.wire.transactions import encode_transaction, write_step

pytestmark = pytest.mark.long


def body_of(frame: bytes, opcode: int, request_id: int) -> bytes:
    ((found, flags, status, request, body),) = FrameReader(len(frame)).feed(frame)
    assert (found, flags, status, request) == (opcode, 0, 0, request_id)
    return body


@pytest.mark.sample
def test_frames_are_valid_requests() -> None:
    workload = Workload(dict.fromkeys(KINDS, 1.0), keys=1000, key_bytes=20, value_bytes=50, consistency=1)
    seen = Counter[str]()
    for _ in range(500):
        kind, number, frame = workload.sample()
        seen[kind] += 1
        key = f"key-{number:016}".encode()
        if kind in ("get", "modify"):
            body = body_of(frame, Opcode.GET, number)
            assert (body[0], body[4:]) == (Consistency.LEASE_READ, key)
        elif kind == "scan":
            scan = decode_scan_request(body_of(frame, Opcode.SCAN, number))
            assert (scan.start, scan.end, scan.cursor, scan.consistency) == (key, b"", b"", Consistency.LEASE_READ)
            assert 1 <= scan.limit <= 100
        elif kind == "transact":
            keys = [f"key-{(number + third * 333) % 1000:016}".encode() for third in range(3)]
            command = decode_command(Kind.ENTRY_TXN, body_of(frame, Opcode.TXN, number))
            values = [command.value[at + 20 :][:50] for at in range(8 + 12, len(command.value), 8 + 4 + 20 + 50)]
            puts = [write_step(Opcode.PUT, *put) for put in zip(keys, values, strict=True)]
            assert command.value == encode_transaction([], puts)
        else:
            command = decode_command(Kind.ENTRY_PUT, body_of(frame, Opcode.PUT, number))
            assert (command.key, len(command.value), command.compare) == (key, 50, None)
    assert set(seen) == set(KINDS)


def test_shares_are_normalized() -> None:
    workload = Workload({"get": 6, "put": 3, "scan": 1}, keys=100)
    seen = Counter(workload.sample()[0] for _ in range(20_000))
    assert set(seen) == {"get", "put", "scan"}
    assert seen["get"] == pytest.approx(12_000, rel=0.05)
    assert seen["put"] == pytest.approx(6_000, rel=0.05)
    assert seen["scan"] == pytest.approx(2_000, rel=0.1)


def test_inserts_continue_after_the_existing_keys() -> None:
    workload = Workload({"insert": 1}, keys=7)
    assert [workload.sample()[1] for _ in range(4)] == [7, 8, 9, 10]


def test_values_are_unique() -> None:
    workload = Workload({"put": 1}, keys=3, value_bytes=8)
    values = {workload.sample()[2][FRAME_HEADER_BYTES:][-8:] for _ in range(1000)}
    assert len(values) == 1000


def test_uniform_keys_are_uniform() -> None:
    workload = Workload({"get": 1}, keys=50)
    seen = Counter(workload.sample()[1] for _ in range(50_000))
    assert sorted(seen) == list(range(50))
    assert all(800 < count < 1200 for count in seen.values())


@pytest.mark.parametrize("keys", [3, 100, 5000])
def test_zipfian_keys_follow_the_distribution_and_are_scattered(keys: int) -> None:
    draws = 200_000
    workload = Workload({"get": 1}, distribution="zipfian", keys=keys)
    counts = Counter(workload.sample()[1] for _ in range(draws))
    weights = [1 / rank**0.99 for rank in range(1, keys + 1)]
    popular = [number for number, _ in counts.most_common(2)]
    assert counts[popular[0]] >= draws * weights[0] / sum(weights) * 0.95
    assert max(counts) < keys
    if keys == 5000:        # with few keys, several ranks map to the same key
        assert counts[popular[0]] == pytest.approx(draws * weights[0] / sum(weights), rel=0.1)
        assert counts[popular[1]] == pytest.approx(draws * weights[1] / sum(weights), rel=0.1)
        assert popular != [0, 1]


def test_latest_prefers_the_newest_acknowledged_key() -> None:
    workload = Workload({"get": 0.9, "insert": 0.1}, distribution="latest", keys=1000)
    newest = 999
    ages = Counter[int]()
    for _ in range(50_000):
        kind, number, _ = workload.sample()
        if kind == "insert":
            newest = number
        else:
            ages[newest - number] += 1
    assert min(ages) == 0
    weights = sum(1 / rank**0.99 for rank in range(1, newest))
    assert ages[0] == pytest.approx(45_000 / weights, rel=0.25)
    assert ages[0] > ages[1] > ages[3]
    assert math.isclose(ages[0] / ages[1], 2**0.99, rel_tol=0.15)


def test_same_seed_gives_the_same_requests() -> None:
    def requests(seed: int) -> list[tuple[str, int, bytes]]:
        workload = Workload(dict.fromkeys(KINDS, 1.0), distribution="zipfian", seed=seed)
        return [workload.sample() for _ in range(100)]

    assert requests(3) == requests(3)
    assert requests(3) != requests(4)


@pytest.mark.parametrize("name", MIXES)
def test_named_mixes_are_valid_workloads(name: str) -> None:
    mix, distribution = MIXES[name]
    workload = Workload(mix, distribution=distribution, keys=10)
    assert {workload.sample()[0] for _ in range(1000)} == set(mix)


@pytest.mark.parametrize(
    "wrong",
    [
        {"mix": {"delete": 1}},
        {"mix": {}},
        {"mix": {"get": 0}},
        {"mix": {"get": 2, "put": -1}},
        {"distribution": "normal"},
        {"keys": 0},
        {"mix": {"transact": 1}, "keys": 2},
        {"key_bytes": 4},
        {"key_bytes": 65_001},
        {"key_bytes": 8, "keys": 100_000},
        {"value_bytes": -1},
        {"consistency": 3},
    ],
    ids=str,
)
def test_invalid_parameters_are_rejected(wrong: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="must"):
        Workload(**{"mix": {"get": 1}, **wrong})
