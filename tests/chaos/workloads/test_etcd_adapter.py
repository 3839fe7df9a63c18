"""The etcd adapter retries a write only if it is certainly not done."""

import json
import random

import pytest

from fastkv.api.etcd import errors
from fastkv.chaos.workloads import etcd_adapter
from fastkv.chaos.workloads.etcd_adapter import EtcdAdapter
from fastkv.errors import NotDone, OutcomeUnknown
from tests.chaos.http_server import answer, server

DONE = b'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\na\r\n{"header":\r\n11\r\n{"revision":"7"}}\r\n0\r\n\r\n'
"""Chunked, as the gateway sends a response whose conversion takes a while."""


@pytest.fixture(autouse=True)
def generous_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("TIMEOUT_S", "ATTEMPT_TIMEOUT_S"):
        monkeypatch.setattr(etcd_adapter, name, 60.0)


def failure(error: errors.Error) -> bytes:
    return answer(503, json.dumps({"code": int(error.code), "message": error.text}).encode())


@pytest.mark.parametrize(
    ("first", "raised"),
    [
        (failure(errors.NO_LEADER), None), (failure(errors.TOO_MANY_REQUESTS), None),
        (failure(errors.LEASE_NOT_FOUND), NotDone), (failure(errors.TIMEOUT), OutcomeUnknown), (None, OutcomeUnknown),
    ],
    ids=["no leader", "overloaded", "lease expired", "timeout", "disconnected"],
)  # fmt: skip
async def test_the_first_response_decides_about_a_retry(first: bytes | None, raised: type[Exception] | None) -> None:
    responses = [first, DONE]

    async def serve(head: bytes) -> bytes | None:
        return responses.pop(0)

    async with server(serve) as address:
        adapter = EtcdAdapter([address], random.Random(1))
        if raised is None:
            assert await adapter.put("k", "v", None) == 7
        else:
            with pytest.raises(raised):
                await adapter.put("k", "v", None)
            assert responses == [DONE]
            responses.insert(0, first if raised is OutcomeUnknown else DONE)
            assert await adapter.get("k", "linearizable") == (None, 0), "reads are retried"
        await adapter.close()


def test_a_missing_library_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def load() -> None:
        raise OSError("not found")

    monkeypatch.setattr("fastkv._core.grpc.nghttp2.load", load)
    assert etcd_adapter.why_unavailable() == "the etcd port requires libnghttp2 (not found)"
