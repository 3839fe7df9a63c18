"""The load generator as a Redis client, against a server that checks its requests and replies byte by byte."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from fastkv._core.frontend.resp import RequestReader
from fastkv._core.loadgen.generator import drive
from fastkv._core.loadgen.redis_workload import RedisGenerator, RedisWorkload
from fastkv.client.tls import encode_credentials
from fastkv.loadgen.redis import redis_handshake

ANSWERS = [
    b"+OK\r\n", b"$0\r\n\r\n", b"$5\r\n\r\n-E\n\r\n", b"$-1\r\n", b"-LOADING there is no leader just now\r\n",
    b"-UNCERTAIN \r\n", b"-NOPERM no\r\n", b"-ERR\r\n", b"-NOTDONE\r\n",
]  # fmt: skip


def serve(server: socket.socket, answers: list[bytes]) -> list[list[bytes]]:
    """Give these answers; what was asked."""
    reader, asked = RequestReader(1000), []
    server.settimeout(60)
    for number, answer in enumerate(answers):
        while len(asked) <= number:
            asked += reader.feed(server.recv(1 << 16))
        for byte in answer:
            server.send(bytes([byte]))
    return asked


def test_each_reply_is_counted_by_its_type() -> None:
    client, server = socket.socketpair(type=socket.SOCK_SEQPACKET)      # one read for each send
    with client, server, ThreadPoolExecutor() as pool:
        client.setblocking(False)
        asked = pool.submit(serve, server, ANSWERS * 5)
        workload = RedisWorkload({"get": 1, "put": 1, "transact": 1}, value_bytes=20)
        result = drive([client], workload, depth=3, count=45, generator=RedisGenerator())
    assert (result["ok"], result["missing"], result["unexpected"]) == (15, 5, 0)
    assert result["errors"] == {"LOADING": 5, "UNCERTAIN": 5, "NOPERM": 5, "ERR": 5, "NOTDONE": 5}
    shapes = {(name, *map(len, rest)) for name, *rest in asked.result()}
    assert shapes == {(b"GET", 16), (b"SET", 16, 20), (b"MSET", *(16, 20) * 3)}


@pytest.mark.parametrize(("who", "words"), [(("al", "a:b", ""), [b"al", b"a:b"]), (("", "", "t.s"), [b"t.s"])])
def test_it_authenticates_and_reports_a_failure(who: tuple[str, str, str], words: list[bytes]) -> None:
    client, server = socket.socketpair()
    with client, server, ThreadPoolExecutor() as pool:
        asked = pool.submit(serve, server, [b"+OK\r\n", b"-ERR no\r\n"])
        with pytest.raises(ConnectionError, match="refused READONLY: ERR no"):
            redis_handshake(client, encode_credentials(*who), stale=True)
    assert asked.result() == [[b"AUTH", *words], [b"READONLY"]]


def test_workloads_that_redis_does_not_support_are_rejected() -> None:
    with pytest.raises(ValueError, match="without scans"):
        RedisWorkload({"scan": 1})
    with pytest.raises(ValueError, match="lease reads"):
        RedisWorkload({"get": 1}, consistency=1)
