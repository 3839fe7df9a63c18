"""What clients write and record: values that can be told apart, and outcomes that are what the errors say."""

import json
import random
from collections.abc import Mapping
from pathlib import Path
from typing import cast

import pytest

from fastkv.chaos.history import Recorder, read_history
from fastkv.chaos.injection.network import ProxyNetwork
from fastkv.chaos.run_cluster import RunCluster
from fastkv.chaos.scenarios import WorkloadSpec
from fastkv.chaos.workloads.client_adapters import Read
from fastkv.chaos.workloads.workload import MAX_OPERATIONS, Workload, pad_token, token_of
from fastkv.errors import FastKVError, OutcomeUnknown, PreconditionFailed, ProtocolError, Timeout, Unavailable

NO_CLIENTS = WorkloadSpec(0, 0, 0, 0.01, (20, 40))


def test_a_value_is_as_long_as_its_word_says_and_tells_when_it_was_damaged() -> None:
    value = pad_token("all-1:7:30")
    assert len(value) == 30
    assert token_of(value) == "all-1:7:30"
    assert pad_token("all-1:7:5") == "all-1:7:5 ", "no shorter than its word"
    assert token_of(None) is None
    for damaged in (value[:-1], value + "x", value.replace("x", "y"), "", "no number in it"):
        assert str(token_of(damaged)).startswith("corrupt: ")


class FakeAdapter:
    """Answers what the test says."""

    kind = "all"
    node: str | None = "node-1"

    def __init__(self, answer: object) -> None:
        self.answer = answer
        self.asked: list[tuple[object, ...]] = []

    def _say(self, *asked: object) -> object:
        self.asked.append(asked)
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

    async def get(self, key: str, consistency: str) -> Read:
        return cast(Read, self._say("get", key, consistency))

    async def put(self, key: str, value: str, expected: int | None, ttl_ms: int | None = None) -> int:
        return cast(int, self._say("put", key, value, expected, ttl_ms))

    async def transact(self, keys: Mapping[str, str | None]) -> tuple[int, dict[str, Read]]:
        return cast("tuple[int, dict[str, Read]]", self._say("txn", keys))

    async def delete(self, key: str) -> int | None:
        return cast("int | None", self._say("delete", key))

    async def close(self) -> None:
        return None


def load(directory: Path, recorder: Recorder, *, seconds: float = 10.0, spec: WorkloadSpec = NO_CLIENTS) -> Workload:
    return Workload(RunCluster(directory, ProxyNetwork(["node-1"])), spec, recorder, seed=1, seconds=seconds)


@pytest.mark.parametrize(
    ("error", "ev", "outcome"),
    [
        (Unavailable(), "fail", "failed"), (Timeout(), "fail", "failed"),
        (OutcomeUnknown(), "info", "unknown"), (ProtocolError(), "info", "unknown"),
    ],
)  # fmt: skip
async def test_a_write_fails_only_where_its_error_says_so(
    tmp_path: Path, error: FastKVError, ev: str, outcome: str
) -> None:
    path = tmp_path / "history.jsonl"
    with Recorder(path) as recorder:
        clients = load(tmp_path, recorder)
        goes_on_as = await clients._put("c", FakeAdapter(error), "once/c/1", "c:1:20", None)
        assert goes_on_as == ("c" if ev == "fail" else "c.1")
        assert clients.once == {}
        assert [sample.outcome for sample in clients.samples] == [outcome]
    assert [json.loads(line)["ev"] for line in path.read_text().splitlines()] == ["invoke", ev]


async def test_answers_are_recorded_as_a_checker_reads_them(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    with Recorder(path) as recorder:
        clients = load(tmp_path, recorder)
        await clients._put("c", FakeAdapter(7), "once/c/1", "c:1:20", None)
        await clients._put("c", FakeAdapter(8), "hot/0/1", "c:2:20", 7)
        await clients._put("c", FakeAdapter(PreconditionFailed(revision=9)), "hot/0/1", "c:3:20", 7)
        await clients._get("c", FakeAdapter(Read(pad_token("c:2:20"), 8)), "hot/0/1", "lease")
        await clients._get("c", FakeAdapter(Read(None, 0)), "hot/0/2", "linearizable")
        for answer in (-1, 12, None):
            await clients._delete("c", FakeAdapter(answer), "hot/0/1")
        await clients._put("c", FakeAdapter(13), "hot/0/1", "c:4:20", None, 90)
        read = {"hot/0/1": Read(pad_token("c:4:20"), 13)}
        await clients._transact("c", FakeAdapter((14, read)), {"hot/0/1": None, "hot/0/2": "c:5:20"})
        assert clients.once == {"once/c/1": "c:1:20"}
        assert clients.outcomes == {"ok": 10}
    seen = [(op.f, op.argument, op.expected, op.outcome, op.revision) for op in read_history(path)]
    assert seen == [
        ("put", "c:1:20", 0, True, 7), ("cas", "c:2:20", 7, True, 8), ("cas", "c:3:20", 7, False, 9),
        ("get", None, 0, "c:2:20", 8), ("get", None, 0, None, 0),
        ("del", None, 0, True, -1), ("del", None, 0, True, 12), ("del", None, 0, False, 0),
        ("put", "c:4:20", 0, True, 13), ("get", None, 0, "c:4:20", 13), ("put", "c:5:20", 0, True, 14),
        ("expire", "c:4:20", 0, None, -1),
    ]  # fmt: skip


async def test_what_is_no_error_of_the_store_s_is_not_swallowed(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    with Recorder(path) as recorder, pytest.raises(ZeroDivisionError):
        await load(tmp_path, recorder)._get("c", FakeAdapter(ZeroDivisionError()), "k", "lease")


async def test_who_uses_a_key_at_once_with_another_overlaps(tmp_path: Path) -> None:
    with Recorder(tmp_path / "history.jsonl") as recorder:
        clients = load(tmp_path, recorder)
        rng = random.Random(1)
        await clients._hot("a", FakeAdapter(1), "put", ["hot/0/1"], "a:1:20", rng)
        assert clients.overlapping == 0
        clients._busy["hot/0/1"] = 1
        await clients._hot("b", FakeAdapter(2), "put", ["hot/0/1"], "b:1:20", rng)
        assert clients.overlapping == 1


async def test_a_long_run_s_clients_pause_longer(tmp_path: Path) -> None:
    with Recorder(tmp_path / "history.jsonl") as recorder:
        spec = WorkloadSpec(50, 0, 0, 0.01, (20, 40))
        short, hour = load(tmp_path, recorder, spec=spec), load(tmp_path, recorder, seconds=36_000, spec=spec)
        assert short._pause_s == 0.01
        assert 50 * 36_000 / hour._pause_s == pytest.approx(MAX_OPERATIONS)
        await short.stop()
        await hour.stop()
