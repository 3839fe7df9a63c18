"""The load generator as a Redis client, against a server that checks its requests and replies byte by byte."""

import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from fastkv._core.frontend.resp import RequestReader
from fastkv._core.loadgen.generator import drive
from fastkv._core.loadgen.redis_workload import CommandWorkload, RedisGenerator, RedisWorkload
from fastkv.client.tls import encode_credentials
from fastkv.loadgen.redis import redis_handshake
from fastkv.wire.resp import encode_command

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


def run_commands(
    workload: CommandWorkload, count: int, answers: list[bytes]
) -> tuple[dict[str, Any], list[list[bytes]]]:
    """Return the result of `count` operations, and the commands that the server has received."""
    client, server = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with client, server, ThreadPoolExecutor() as pool:
        client.setblocking(False)
        asked = pool.submit(serve, server, answers)
        return drive([client], workload, count=count, generator=RedisGenerator()), asked.result()


def test_commands_take_turns_and_have_their_placeholders_replaced() -> None:
    commands = [encode_command(["SET", f"key:\0{0:011}", f"\0{3:011}!"]), encode_command(["INCR", "n"])]
    result, asked = run_commands(CommandWorkload(commands, pipeline=3, first=10), 20, [b"+OK\r\n", b":0\r\n"] * 30)
    assert (result["ok"], result["errors"]) == (20, {})
    assert [key for _, key, _ in asked[::2]] == [b"key:%012d" % number for number in range(10, 70, 2)]
    assert {value for _, _, value in asked[::2]} == {b"%012d!" % number for number in range(3)}
    assert asked[1::2] == [[b"INCR", b"n"]] * 30


def test_random_bytes_are_not_taken_for_further_placeholders() -> None:
    commands = [encode_command(["SET", "key", f"\0{'9' * 11}" * 8 + f"\0{1:011}"])]
    _, asked = run_commands(CommandWorkload(commands), 100, [b"+OK\r\n"] * 100)
    assert {value[96:] for _, _, value in asked} == {b"0" * 12}
    assert len({byte for _, _, value in asked for byte in value[:96]}) == 256


@pytest.mark.parametrize(
    ("answers", "ok", "missing", "errors"),
    [
        ([b":0\r\n", b"$1\r\nx\r\n", b":1\r\n"], 2, 0, {}),
        ([b"+OK\r\n", b"+OK\r\n", b":0\r\n"], 1, 0, {"UNCERTAIN": 1}),
        ([b"+OK\r\n", b"+OK\r\n", b"+OK\r\n"], 1, 0, {"UNCERTAIN": 1}),
        ([b"+OK\r\n", b"+OK\r\n", b"-ERR no\r\n"], 1, 0, {"ERR": 1}),
        ([b"-NOPERM no\r\n", b"+OK\r\n", b":2\r\n"], 1, 0, {"NOPERM": 1}),
        ([b"+OK\r\n", b"$-1\r\n", b":2\r\n"], 1, 1, {}),
    ],
)
def test_a_pipeline_succeeds_only_if_all_commands_do_and_a_replica_has_them(
    answers: list[bytes], ok: int, missing: int, errors: dict[str, int]
) -> None:
    workload = CommandWorkload([encode_command(["ANY"])], pipeline=2, waits=True)
    result, asked = run_commands(workload, 2, [*answers, b"+OK\r\n", b"+OK\r\n", b":2\r\n"])
    assert (result["ok"], result["missing"], result["errors"]) == (ok, missing, errors)
    assert asked == [[b"ANY"], [b"ANY"], [b"WAIT", b"1", b"0"]] * 2


@pytest.mark.parametrize(("commands", "pipeline"), [([], 1), ([b"x"] * 17, 1), ([b"x"], 0), ([b"\x00123"], 1)])
def test_invalid_commands_are_rejected(commands: list[bytes], pipeline: int) -> None:
    with pytest.raises(ValueError, match=r"commands|placeholder"):
        CommandWorkload(commands, pipeline=pipeline)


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
