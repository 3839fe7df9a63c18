"""A script waits until the peers have delivered its connection's earlier PUBLISH, however slow their links are."""

from __future__ import annotations

import asyncio

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.frames import FrameReader
from fastkv.service import peer_requests
from fastkv.wire.peer_requests import DeliverMessages, decode_request
from tests.api.redis.served import run, serving

SCRIPT = "EVAL return(redis.call('incr','ran')) 0"


class SlowLink:
    """A link whose frames the test answers."""

    def __init__(self) -> None:
        self.frames: asyncio.Queue[bytes] = asyncio.Queue()

    def send(self, node_id: str, frame: bytes) -> bool:
        self.frames.put_nowait(frame)
        return True

    def linked_with(self, version: int) -> list[str]:
        return ["peer"]

    def is_responsive(self, node_id: str) -> bool:
        return True


@pytest.mark.parametrize("commands", [[SCRIPT], ["MULTI", SCRIPT, "EXEC"]], ids=["alone", "in a transaction"])
def test_only_the_first_script_after_a_publish_waits(commands: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer_requests, "WAIT_STEP_S", 60)

    async def scenario() -> None:
        async with serving() as served:
            link = served.service.peers._links = SlowLink()
            client, observer = await served.connect(), await served.connect()
            client.send("PUBLISH news first", *commands)
            ((_, _, kind, request_id, body),) = FrameReader(1024).feed(await link.frames.get())
            assert isinstance(decode_request(kind, body), DeliverMessages)
            observer.send("SET other 1", "GET ran")
            assert await observer.answers(2) == [b"OK", None]

            served.service.peers.receive_reply("peer", Status.OK, request_id, b"")
            client.send(*commands, "GET ran")
            assert (await client.answers(2 + 2 * len(commands)))[-1] == b"2"
            assert link.frames.empty()

    run(scenario)
