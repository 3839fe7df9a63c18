"""The RESP reader: however the stream is split, the requests are the same and memory stays bounded."""

import hiredis
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from fastkv._core.frontend.resp import RequestReader, RespProtocolError
from tests.reference import resp as reference

LIMIT_BYTES = 1 << 20
READ_BYTES = 65536

arguments = st.lists(st.binary(max_size=40), min_size=1, max_size=12)
typed = st.text("ab'\"\\x4n \t\v\0\r", max_size=20).map(lambda line: line.encode() + b"\r\n")
nonsense = st.lists(
    st.sampled_from([b"*", b"$", b"0", b"1", b"2", b"-", b"\r\n", b"\r", b"\n", b"a", b"'", b'"', b" "]), max_size=12
).map(b"".join)


def by_buffer(reader: RequestReader, data: bytes) -> list[list[bytes]]:
    """As an event loop does it."""
    cut = []
    while data:
        room = reader.get_buffer(-1)
        nbytes = min(len(room), len(data))
        assert nbytes > 0
        room[:nbytes] = data[:nbytes]
        data = data[nbytes:]
        reader.received(nbytes)
        cut += reader.frames()
    return cut


def read(parts: list[bytes], limit_bytes: int, *, unauthenticated: bool = False) -> tuple[list[list[bytes]], str]:
    """What the reader makes of a stream, and what is wrong with it: requests that came before are cut one by one."""
    reader = RequestReader(limit_bytes)
    reader.unauthenticated = unauthenticated
    requests = []
    try:
        for part in parts:
            requests += by_buffer(reader, part)
    except RespProtocolError as error:
        return requests, str(error)
    return requests, ""


@given(st.lists(arguments, max_size=5))
def test_client_requests_round_trip(requests: list[list[bytes]]) -> None:
    packed = b"".join(hiredis.pack_command(tuple(request)) for request in requests)
    assert packed == b"".join(map(reference.encode, requests))
    assert RequestReader(LIMIT_BYTES).feed(packed) == requests


def test_a_stream_split_at_every_point_gives_the_same_requests() -> None:
    stream = b"".join([
        reference.encode([b"SET", b"k\r\n", b"x" * 30]), b"get  'a b' \"\\x41\\n\"\r\n",
        b"\r\n*0\r\n*-1\r\n", reference.encode([b""]),
    ])  # fmt: skip
    expected = [[b"SET", b"k\r\n", b"x" * 30], [b"get", b"a b", b"A\n"], [b""]]
    assert reference.parse(stream, 100) == (expected, "")
    for at in range(len(stream) + 1):
        reader = RequestReader(100)
        assert by_buffer(reader, stream[:at]) + by_buffer(reader, stream[at:]) == expected
        assert (reader.pending_bytes, reader.held_bytes) == (0, 0)


@settings(max_examples=1000)
@given(
    st.lists(st.one_of(arguments.map(reference.encode), typed, nonsense), max_size=5).map(b"".join),
    st.booleans(), st.data(),
)
@example(b"SET k 'HTTP/1.1'\nSET k HTTP/1.1\nGET k\n", False, None)
@example(b"*01\r\n", False, None)
@example(b"*1\r\n$-1\r\n", False, None)
@example(b"*1\r\n$9\r\n", False, None)
@example(b"*11\r\n", True, None)
@example(b"'a'b\r\n", False, None)
@example(b"*1\r\n:1\r\n", False, None)
def test_parsing_any_bytes_matches_the_reference(
    stream: bytes, unauthenticated: bool, data: st.DataObject | None
) -> None:
    expected, wrong = reference.parse(stream, 60, unauthenticated=unauthenticated)
    parts = []
    rest = stream
    while rest:
        nbytes = data.draw(st.integers(1, 30)) if data else 1
        parts.append(rest[:nbytes])
        rest = rest[nbytes:]
    requests, said = read(parts, 60, unauthenticated=unauthenticated)
    assert said == wrong
    assert requests == expected[: len(requests)]
    assert wrong or len(requests) == len(expected)


@pytest.mark.parametrize(
    ("sent", "text"),
    [
        (b"*x\r\n", "invalid multibulk length"),
        (b"*1048577\r\n", "invalid multibulk length"),
        (b"*1\r\n$x\r\n", "invalid bulk length"),
        (b"*1\r\n$1048577\r\n", "invalid bulk length"),
        (b"*1\r\nx", "expected '$', got 'x'"),
        (b'GET "a', ""),
        (b'GET "a\r\n', "unbalanced quotes in request"),
        (b"*" + b"1" * (READ_BYTES + 1), "too big mbulk count string"),
        (b"*1\r\n$" + b"1" * (READ_BYTES + 1), "too big bulk count string"),
        (b"x" * (READ_BYTES + 1), "too big inline request"),
    ],
)
def test_invalid_requests_get_redis_error_messages(sent: bytes, text: str) -> None:
    assert read([sent], LIMIT_BYTES) == ([], text)


def test_unauthenticated_clients_have_small_limits() -> None:
    reader = RequestReader(LIMIT_BYTES)
    reader.unauthenticated = True
    assert reader.feed(reference.encode([b"x" * 16384] * 10)) == [[b"x" * 16384] * 10]
    with pytest.raises(RespProtocolError, match="unauthenticated bulk length"):
        reader.feed(b"*1\r\n$16385\r\n")


# -- memory ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("nbytes", [1, 100, READ_BYTES, LIMIT_BYTES - 100])
def test_an_idle_connection_holds_no_memory(nbytes: int) -> None:
    reader = RequestReader(LIMIT_BYTES)
    assert by_buffer(reader, reference.encode([b"SET", bytes(nbytes)])) == [[b"SET", bytes(nbytes)]]
    assert reader.held_bytes == 0


def test_an_announced_length_alone_allocates_no_memory() -> None:
    reader = RequestReader(1 << 30)
    by_buffer(reader, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000000\r\n")
    assert len(reader.get_buffer()) > 0
    assert reader.held_bytes == READ_BYTES


def test_a_request_of_many_arguments_arrives_in_parts() -> None:
    request = [b"%d" % number for number in range(70_000)]
    reader = RequestReader(LIMIT_BYTES)
    stream = reference.encode(request)
    got = []
    for at in range(0, len(stream), 7001):
        got += by_buffer(reader, stream[at : at + 7001])
        assert reader.held_bytes <= max(READ_BYTES, 4 * (at + 7001))
    assert got == [request]
