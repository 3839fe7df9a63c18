"""READONLY: reads that the node answers by itself, and that still show what their connection has written."""

from __future__ import annotations

from dataclasses import replace

import hiredis
import pytest

from fastkv._core.codes import Status
from fastkv.config import Limits
from tests.api.redis.served import Served, replies_to, run, serving

READS = {"GET k": b"v", "MGET k nothing": [b"v", None], "TTL k": -1}


def lose_the_majority(served: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    """Have every read fail that needs the other nodes."""
    node, turn = served.bench.node, served.bench._run

    def fail_reads() -> None:
        if (batch := node.ingress.take_reads()) is not None:
            batch.fail(Status.NO_LEADER)
        turn()

    monkeypatch.setattr(served.bench, "_run", fail_reads)


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("setting", ["linearizable", "stale"])
def test_the_setting_and_the_connection_select_the_consistency(
    monkeypatch: pytest.MonkeyPatch, setting: str, read: str
) -> None:
    async def scenario() -> None:
        async with serving() as served:
            served.service.config = replace(served.config, server=replace(served.config.server, redis_reads=setting))
            await replies_to(await served.connect(), "SET k v")
            lose_the_majority(served, monkeypatch)
            answers = await replies_to(await served.connect(), read, "READWRITE", read, "READONLY", read, "RESET", read)
            at_first = READS[read] if setting == "stale" else "NOTDONE"
            assert answers == [at_first, b"OK", "NOTDONE", b"OK", READS[read], b"RESET", at_first]

    run(scenario)


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("write", [["SET k v"], ["MSET k v"], ["MULTI", "SET k v", "EXEC"], ["FLUSHALL"]])
def test_the_first_read_after_a_write_is_confirmed(
    monkeypatch: pytest.MonkeyPatch, write: list[str], read: str
) -> None:
    """A follower may answer a write before it has applied it."""

    async def scenario() -> None:
        async with serving() as served:
            has_read, has_not = await served.connect(), await served.connect()
            await replies_to(has_not, "READONLY", *write)
            await replies_to(has_read, "READONLY", *write)
            (found,) = await replies_to(has_read, read)
            lose_the_majority(served, monkeypatch)
            assert await replies_to(has_read, read) == [found]
            assert await replies_to(has_not, read, read) == ["NOTDONE"] * 2

    run(scenario)


def test_a_pipeline_of_long_values_is_answered_completely() -> None:
    async def scenario() -> None:
        async with serving(Limits(output_bytes=1 << 20)) as served:
            client, value = await served.connect(), b"x" * 100_000
            client.send("READONLY", hiredis.pack_command(("SET", "k", value)), *["GET k"] * 500)
            assert await client.answers(502) == [b"OK", b"OK", *[value] * 500]

    run(scenario)
