"""Bytes in, events out: what is a request, what is refused, and that no way of cutting it matters."""

from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv.api.http.connection.parser import BodyBudget, Event, ParserSignal, RequestParsed, RequestParser

HEAD_LIMIT_BYTES = 64 << 10
BODY_LIMIT_BYTES = 1000


class Read:
    """A reader, and what it has made of some parts."""

    def __init__(self, *parts: bytes) -> None:
        self.budget = BodyBudget(100_000)
        self.reader = RequestParser(
            body_limit_bytes=BODY_LIMIT_BYTES,
            value_limit_bytes=BODY_LIMIT_BYTES,
            head_limit_bytes=HEAD_LIMIT_BYTES,
            budget=self.budget,
        )
        self.events: list[Event] = []
        for part in parts:
            self.feed(part)

    def feed(self, data: bytes) -> None:
        self.events += self.reader.feed(data)

    @property
    def requests(self) -> list[RequestParsed]:
        return [event for event in self.events if isinstance(event, RequestParsed)]

    @property
    def seen(self) -> list[Any]:
        return [
            (one.method, one.path, one.query, one.body, one.headers, one.keep_alive, one.failure and one.failure.code)
            for one in self.requests
        ]


PIPELINE = (
    b'PUT /kv/a?if_revision=1 HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nIf-Match: "1"\r\nX-Other: y\r\n\r\nhello'
    b"\r\nGET /kv/b HTTP/1.1\r\nhOsT: x\r\nACCEPT: application/json\r\naccept: text/html\r\n\r\n"
    b"PUT /kv/c HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nTrailer: Accept\r\n\r\n"
    b"3;ext=1\r\nabc\r\nA\r\n0123456789\r\n0\r\nAccept: trailing\r\nContent-Type: x\r\n\r\n"
    b"PUT /kv/d HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 7\r\n\r\nupgrade"
    b"DELETE http://other/kv/e?x HTTP/1.1\r\nHost: x\r\n\r\n"
    b"GET / HTTP/1.0\r\n\r\n"
    b"GET /never HTTP/1.1\r\nHost: x\r\n\r\n"
)
EXPECTED = [
    (b"PUT", b"/kv/a", b"if_revision=1", b"hello"),
    (b"GET", b"/kv/b", b"", b""),
    (b"PUT", b"/kv/c", b"", b"abc0123456789"),
    (b"PUT", b"/kv/d", b"", b"upgrade"),
    (b"DELETE", b"/kv/e", b"x", b""),
    (b"GET", b"/", b"", b""),
]


def test_a_pipeline() -> None:
    read = Read(PIPELINE)
    assert [one[:4] for one in read.seen] == EXPECTED
    assert read.requests[0].headers == {b"host": b"x", b"content-length": b"5", b"if-match": b'"1"'}
    assert read.requests[1].headers[b"accept"] == b"application/json, text/html"
    assert b"accept" not in read.requests[2].headers, "a trailer is no header"
    assert [one.http_1_0 for one in read.requests] == [False] * 5 + [True]
    assert [one.keep_alive for one in read.requests] == [True] * 5 + [False]
    assert read.reader.stopped
    assert not read.reader.refused
    assert read.budget.used_bytes == 0


def test_one_byte_at_a_time() -> None:
    assert Read(*(PIPELINE[at : at + 1] for at in range(len(PIPELINE)))).seen == Read(PIPELINE).seen


@pytest.mark.parametrize("at", range(1, len(PIPELINE)))
def test_split_at_any_position(at: int) -> None:
    assert Read(PIPELINE[:at], PIPELINE[at:]).seen == Read(PIPELINE).seen


@given(cuts=st.sets(st.integers(1, len(PIPELINE) - 1)))
def test_split_at_many_positions(cuts: set[int]) -> None:
    edges = [0, *sorted(cuts), len(PIPELINE)]
    parts = [PIPELINE[start:end] for start, end in pairwise(edges)]
    assert Read(*parts).seen == Read(PIPELINE).seen


TYPED = (
    "GET /kv?prefix=é HTTP/1.1\r\nHost: ü\r\n\r\n"
    "PUT /kv/ключ HTTP/1.1\r\nHost: x\r\nContent-Length: 24\r\n\r\nGET /kv/é HTTP/1.1\r\n\r\n\n"
    "PUT /kv/é HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
    "17\r\nGET /kv/é HTTP/1.1\r\n\r\n\r\n0\r\nX: é\r\n\r\n"
    "\r\nGET /kv/a%C3%A9é?x=é HTTP/1.1\r\nHost: x\r\n\r\n"
).encode()


@pytest.mark.parametrize("step", [len(TYPED), *range(1, 200)])
def test_an_unescaped_path(step: int) -> None:
    read = Read(*(TYPED[at : at + step] for at in range(0, len(TYPED), step)))
    assert [one[:4] for one in read.seen] == [
        (b"GET", b"/kv", b"prefix=%C3%A9", b""),
        (b"PUT", b"/kv/%D0%BA%D0%BB%D1%8E%D1%87", b"", "GET /kv/é HTTP/1.1\r\n\r\n\n".encode()),
        (b"PUT", b"/kv/%C3%A9", b"", "GET /kv/é HTTP/1.1\r\n\r\n".encode()),
        (b"GET", b"/kv/a%C3%A9%C3%A9", b"x=%C3%A9", b""),
    ]


def head(*lines: bytes) -> bytes:
    return b"\r\n".join((b"PUT /kv/a HTTP/1.1", *lines, b"", b""))


HOST = b"Host: x"


@pytest.mark.parametrize(
    ("data", "status", "code"),
    [
        (b"nonsense\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 400, "MALFORMED_REQUEST"),  # TLS to a clear-text port
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (b"GET /\r\n\r\n", 505, "UNSUPPORTED"),
        (b"GET / HTTP/2.0\r\nHost: x\r\n\r\n", 505, "UNSUPPORTED"),
        (b"GET / HTTP/1.7\r\nHost: x\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (b"GET / FTP/1.1\r\nHost: x\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (b"GET /a b HTTP/1.1\r\nHost: x\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (b"GET /\x00 HTTP/1.1\r\nHost: x\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (b"GET /a#b HTTP/1.1\r\nHost: x\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (b"GET / HTTP/1.1\nHost: x\n\n", 400, "MALFORMED_REQUEST"),
        (b"GET / HTTP/1.1\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (b"GET / HTTP/1.1\r\nHost: x\r\nHost: x\r\n\r\n", 400, "MALFORMED_REQUEST"),
        (head(HOST, b" folded: x"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Na me: x"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"X: a\x00b"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"X: a\rb"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length: 1", b"Content-Length: 1"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length: 1", b"Content-Length: 2"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length: 1, 1"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length: +1"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length: 0x1"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length: -1"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length:"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length: 99999999999999999999"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Content-Length: 1", b"Transfer-Encoding: chunked"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Transfer-Encoding: chunked", b"Content-Length: 1"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Transfer-Encoding: gzip, chunked"), 501, "UNSUPPORTED"),
        (head(HOST, b"Transfer-Encoding: chunked", b"Transfer-Encoding: chunked"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Transfer-Encoding: gzip"), 501, "UNSUPPORTED"),
        (head(HOST, b"Transfer-Encoding: chunked, identity"), 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Transfer-Encoding: xchunked"), 501, "UNSUPPORTED"),
        (head(HOST, b"Transfer-Encoding: chunked").replace(b"1.1", b"1.0"), 501, "UNSUPPORTED"),
        (head(b"Transfer-Encoding: chunked").replace(b"1.1", b"1.0"), 501, "UNSUPPORTED"),
        (head(b"Transfer-Encoding: gzip").replace(b"1.1", b"1.0"), 501, "UNSUPPORTED"),
        (head(b"Content-Length: 1001").replace(b"1.1", b"1.0"), 413, "VALUE_TOO_LARGE"),
        (head(HOST, b"Transfer-Encoding: chunked") + b"nothex\r\n", 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Transfer-Encoding: chunked") + b"-1\r\n", 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Transfer-Encoding: chunked") + b"ffffffffffffffffff\r\n", 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Transfer-Encoding: chunked") + b"1\r\nabc\r\n", 400, "MALFORMED_REQUEST"),
        (head(HOST, b"Transfer-Encoding: chunked", b"Connection: upgrade", b"Upgrade: h2c"), 501, "UNSUPPORTED"),
        (head(HOST, b"Content-Length: 1001"), 413, "VALUE_TOO_LARGE"),
        (head(HOST, b"Transfer-Encoding: chunked") + b"3e9\r\n" + b"v" * 1001, 413, "VALUE_TOO_LARGE"),
        (head(HOST, b"Transfer-Encoding: chunked") + b"1\r\nv\r\n" * 1001, 413, "VALUE_TOO_LARGE"),
        (head(HOST, b"Content-Length: 1", b"Expect: 200-ok"), 417, "EXPECTATION_FAILED"),
        (head(HOST, b"X: " + b"a" * HEAD_LIMIT_BYTES), 431, "HEADERS_TOO_LARGE"),
        (head(HOST, *[b"X: y"] * 12_000), 431, "HEADERS_TOO_LARGE"),
        (head(HOST, *[b"Accept: y"] * 200), 431, "HEADERS_TOO_LARGE"),
        (head(HOST)[:-2] + b"X: " + b"a" * 100_000, 431, "HEADERS_TOO_LARGE"),
        (head(HOST)[:-2] + b"X" * 100_000, 431, "HEADERS_TOO_LARGE"),
        (b"\r\n" * 50_000, 431, "HEADERS_TOO_LARGE"),
        (head(HOST, b"Transfer-Encoding: chunked") + b"0\r\n" + b"X: y\r\n" * 12_000, 431, "HEADERS_TOO_LARGE"),
        (head(HOST, b"Transfer-Encoding: chunked") + b"1;" + b"x" * 100_000, 431, "HEADERS_TOO_LARGE"),
    ],
)
@pytest.mark.parametrize("step", [1 << 20, 1000, 1])
def test_refused(data: bytes, status: int, code: str, step: int) -> None:
    good = b"GET /good HTTP/1.1\r\nHost: x\r\n\r\n"
    read = Read()
    fed = good + data
    for at in range(0, len(fed), step):
        read.feed(fed[at : at + step])
    first, refused = read.requests
    assert (first.path, first.failure) == (b"/good", None)
    assert refused.failure is not None
    assert (refused.failure.status, refused.failure.code) == (status, code)
    assert not refused.keep_alive or code == "MALFORMED_REQUEST"
    assert read.budget.used_bytes == 0
    read.feed(good)
    assert len(read.requests) == (2 if read.reader.stopped else 3)


def test_a_long_url_shares_the_limit_with_the_headers() -> None:
    path, read = b"/" + b"a" * (HEAD_LIMIT_BYTES - 200), Read()
    for url in path, b"/short", path + b"a" * 100:
        read.feed(b"GET %b HTTP/1.1\r\nHost: x\r\nX: %b\r\n\r\n" % (url, b"y" * 100))
    assert [(each.path, each.failure) for each in read.requests[:2]] == [(path, None), (b"/short", None)]
    assert [each.failure.status for each in read.requests if each.failure] == [431]


PIECES = [PIPELINE, b"GET / HTTP/1.1\r\n", b"Host: x\r\n", b"Transfer-Encoding: chunked\r\n", b"\r\n", b"0\r\n"]


@given(st.lists(st.one_of(st.binary(), st.sampled_from(PIECES))))
def test_no_bytes_break_it(parts: list[bytes]) -> None:
    read = Read(*parts)
    assert all(one.failure is None for one in read.requests[:-1])
    assert read.reader.stopped or not read.reader.refused
    read.reader.stop()
    assert read.budget.used_bytes == 0


def test_connect_is_an_ordinary_request_and_the_last() -> None:
    read = Read(b"CONNECT example.org:80 HTTP/1.1\r\nHost: x\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n")
    (only,) = read.requests
    assert (only.method, only.path, only.keep_alive) == (b"CONNECT", b"example.org:80", False)


def test_events_before_a_request_is_complete() -> None:
    read = Read(b"PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\nExpect: 100-")
    assert read.events == [ParserSignal.INCOMPLETE]
    read.feed(b"continue\r\n\r\n")
    assert read.events == [ParserSignal.INCOMPLETE, ParserSignal.EXPECT_CONTINUE]
    read.feed(b"v")
    assert read.reader.receiving
    assert len(read.events) == 2
    read.feed(b"w")
    assert not read.reader.receiving
    assert read.events[2:] == read.requests
    assert read.requests[0].body == b"vw"


def test_http_1_0_does_not_wait_for_a_continue() -> None:
    read = Read(b"PUT /kv/a HTTP/1.0\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n")
    assert read.events == [ParserSignal.INCOMPLETE]


@pytest.mark.parametrize(
    ("start", "method"), [(b"", b""), (b"PU", b""), (head(HOST, b"Content-Length: 2") + b"v", b"PUT")]
)
def test_a_timeout_rejects_a_partial_request(start: bytes, method: bytes) -> None:
    read = Read(start)
    refused = read.reader.refuse(408, "REQUEST_TIMEOUT", "too late")
    assert refused.failure is not None
    assert (refused.method, refused.failure.status, refused.keep_alive) == (method, 408, False)
    assert read.reader.refused
    assert read.reader.feed(b"w") == []
    assert read.budget.used_bytes == 0
