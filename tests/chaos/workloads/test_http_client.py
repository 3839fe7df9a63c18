"""HTTP as the clients of a run speak it: what failed says whether it was sent."""

import asyncio
import random

import pytest

from fastkv.chaos.local.polling import until
from fastkv.chaos.local.ports import free_ports
from fastkv.chaos.workloads.client_adapters import HttpAdapter
from fastkv.chaos.workloads.http_client import HttpClient, HttpClientError, Response
from fastkv.errors import NotDone, OutcomeUnknown
from tests.chaos.http_server import answer, server


async def test_requests_share_a_connection() -> None:
    heads: list[bytes] = []

    async def serve(head: bytes) -> bytes:
        heads.append(head)
        return answer(200, b'{"n": %d}' % len(heads))

    async with server(serve) as address:
        client = HttpClient(address)
        assert (await client.request("GET", "/a", timeout_s=30)).json() == {"n": 1}
        assert await client.request("GET", "/b", headers={"X-It": "y"}, timeout_s=30) == Response(200, b'{"n": 2}')
        assert heads[1].startswith(b"GET /b HTTP/1.1\r\n")
        assert b"X-It: y\r\n" in heads[1]
        client.close()


async def test_who_does_not_listen_was_sent_nothing() -> None:
    (port,) = free_ports(1)
    with pytest.raises(HttpClientError) as failed:
        await HttpClient(f"127.0.0.1:{port}").request("GET", "/")
    assert not failed.value.sent


async def test_a_node_that_hangs_up_may_have_done_it() -> None:
    async def hang_up(head: bytes) -> None:
        return None

    async with server(hang_up) as address:
        client = HttpClient(address)
        with pytest.raises(HttpClientError) as failed:
            await client.request("PUT", "/", timeout_s=30)
        assert failed.value.sent
        client.close()


async def test_an_answer_that_comes_too_late_is_nobody_s() -> None:
    release = asyncio.Event()
    asked = 0

    async def serve(head: bytes) -> bytes:
        nonlocal asked
        asked += 1
        if asked == 2:
            await release.wait()
        return answer(200, b'{"asked": %d}' % asked)

    async with server(serve) as address:
        client = HttpClient(address)
        assert (await client.request("GET", "/", timeout_s=30)).json()["asked"] == 1
        with pytest.raises(HttpClientError) as failed:
            await client.request("GET", "/", timeout_s=0.1)
        assert failed.value.sent
        await until(lambda: asked == 2)
        release.set()
        assert (await client.request("GET", "/", timeout_s=30)).json()["asked"] == 3
        client.close()


async def test_a_write_goes_on_at_another_node_under_the_same_key() -> None:
    keys: list[bytes] = []

    def note(head: bytes) -> None:
        keys.extend(line for line in head.split(b"\r\n") if line.startswith(b"Idempotency-Key"))

    async def no_leader(head: bytes) -> bytes:
        note(head)
        return answer(503, b'{"code": "NO_LEADER"}')

    async def good(head: bytes) -> bytes:
        note(head)
        return answer(201, b'{"revision": 7}')

    async with server(no_leader) as bad, server(good) as well:
        client = HttpAdapter([bad, well], random.Random(1))
        client._current = 0
        assert await client.put("k", "v", None) == 7
        assert len(keys) == 2
        assert keys[0] == keys[1]
        await client.close()


@pytest.mark.parametrize(
    ("status", "code", "error"),
    [(503, b"NO_LEADER", NotDone), (504, b"OUTCOME_UNKNOWN", OutcomeUnknown), (503, b"NEW_CODE", OutcomeUnknown)],
)
async def test_only_what_says_so_was_not_done(
    status: int, code: bytes, error: type[Exception], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def serve(head: bytes) -> bytes:
        return answer(status, b'{"code": "%b"}' % code)

    # One attempt each.
    for name, value in (("TIMEOUT_S", 30.0), ("ATTEMPT_TIMEOUT_S", 30.0), ("RETRY_DELAY_S", (60.0, 60.0))):
        monkeypatch.setattr(f"fastkv.chaos.workloads.client_adapters.{name}", value)
    async with server(serve) as address:
        client = HttpAdapter([address], random.Random(1))
        with pytest.raises(error):
            await client.put("k", "v", None)
        assert [each.address for each in client.unknown_outcomes] == [address] * (status == 504)
        with pytest.raises(NotDone):
            await client.get("k", "linearizable")
        await client.close()
