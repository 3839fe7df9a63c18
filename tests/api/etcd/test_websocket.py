"""The JSON gateway over WebSockets."""

import json
import socket
import ssl
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

from fastkv.api.etcd import auth, errors
from fastkv.api.etcd.websocket import MAX_SPLIT_MESSAGES
from fastkv.api.http.connection.protocol import State
from fastkv.api.http.connection.server import TIME_LIMITS_S
from tests.api.etcd.client import TIMEOUT_S
from tests.api.etcd.gateway import b64, fetch, post
from tests.framework.clients import ADMIN
from tests.framework.cluster import eventually, running_cluster
from tests.framework.security import add_user, change, running_secure_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

HANDSHAKE = {
    "Host": "[::1]", "Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
}  # fmt: skip


@pytest.fixture(scope="module")
def url(cluster):
    return cluster.nodes[0].etcd_url


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with running_secure_cluster(tmp_path_factory.mktemp("secure"), 1, etcd=True) as (node,):
        # `connect` reads and writes one SSL object on two threads, and may lose its request while the reader
        # handles the session tickets that follow a TLS 1.3 handshake.
        node.tls.maximum_version = ssl.TLSVersion.TLSv1_2
        yield node


def opened(url, route="watch", **options):
    address = urlsplit(url)
    sock = socket.create_connection((address.hostname, address.port))
    uri = f"{url.replace('http', 'ws', 1)}/v3/{route}"
    return connect(uri, sock=sock, max_size=None, open_timeout=TIMEOUT_S, ping_interval=None, **options)


def receive(link):
    message = link.recv(TIMEOUT_S)
    assert isinstance(message, str)
    assert not message.endswith("\n")
    return json.loads(message)


def ask(link, **request):
    link.send(json.dumps(request))
    return receive(link)


def close_code(link):
    with pytest.raises(ConnectionClosed) as closed:
        link.recv(TIMEOUT_S)
    return closed.value.rcvd and closed.value.rcvd.code


def watch(key, **fields):
    return {"create_request": {"key": b64(key), **fields}}


def frame(payload, first_byte=0x81, length=None):
    """Encode a client's frame, with a mask of zeros. `length` may announce more than the payload."""
    length = len(payload) if length is None else length
    size = bytes([0x80 | length]) if length < 126 else b"\xff" + length.to_bytes(8)
    return bytes([first_byte]) + size + bytes(4) + payload


@contextmanager
def raw_socket(url, route="watch", method="GET", then=b"", **headers):
    """Yield a socket, a file for reading it, and the head of the response."""
    address = urlsplit(url)
    lines = [f"{method} /v3/{route} HTTP/1.1", *map(": ".join, (HANDSHAKE | headers).items()), "", ""]
    with socket.create_connection((address.hostname, address.port), TIMEOUT_S) as sock, sock.makefile("rb") as file:
        sock.sendall("\r\n".join(lines).encode() + then)
        yield sock, file, b"".join(iter(file.readline, b"\r\n"))


def normalized(value):
    """Remove what differs between two stores. Only etcd's own builds have `error`, and not Debian's."""
    if isinstance(value, list):
        return list(map(normalized, value))
    if not isinstance(value, dict):
        return value
    differing = ("header", "error", "mod_revision", "create_revision")
    return {name: normalized(each) for name, each in value.items() if name not in differing}


def converse(url):
    """Return the responses to a watch, a keep-alive and two single requests."""
    key = b"same"
    seen = []
    with opened(url) as link:
        link.send("")
        seen += [ask(link, **watch(key, watch_id=7)), ask(link, **watch(b"other"))]
        with opened(url, "kv/put") as put:
            seen.append(ask(put, key=b64(key), value=b64(b"v")))
            close_code(put)
        seen.append(receive(link))
        assert link.ping().wait(TIMEOUT_S)
        link.send(b'{"cancel_request": {"watch_id": 7}} {"cancel_request": {}}')        # a binary message
        seen += [receive(link), receive(link)]
        link.send(iter(['{"create_request": {"key": "YQ', '==", "watch_id": 8}}']))     # in fragments
        seen += [receive(link), ask(link, progress_request={})]
    post(url, "lease/grant", TTL=600, ID=77)
    with opened(url, "lease/keepalive", subprotocols=["Bearer", "unused"]) as link:
        seen += [link.subprotocol, ask(link, ID=77), ask(link, ID=78), ask(link, ID=77)]
    with opened(url, "kv/range") as link:
        seen.append(ask(link))
        close_code(link)
    return normalized(seen)


@pytest.mark.sample
@pytest.mark.needs("etcd")
def test_responses_equal_those_of_etcd(url, real_etcd_url):
    assert converse(url) == converse(real_etcd_url)


@pytest.mark.parametrize(
    ("options", "status"),
    [
        ({}, 101),
        ({"Origin": "http://[::1]"}, 101),
        ({"Origin": "http://127.0.0.2"}, 403),
        ({"Sec-WebSocket-Version": "8"}, 400),
        ({"Sec-WebSocket-Key": "abc"}, 400),
        ({"method": "POST"}, 405),
        ({"route": "none"}, 404),
        ({"then": frame(b"{}")}, 400),
    ],
    ids=str,
)
def test_the_handshake(url, options, status):
    with raw_socket(url, **options) as (_, _, head):
        assert head.startswith(b"HTTP/1.1 %d " % status)
        assert (b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n" in head) == (status == 101)


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (frame(b"\x03\xe8", 0x88), 1000),
        (b"\x81\x02{}", 1002),
        (frame(b"", 0x80), 1002),
        (frame(b"{}", 0xC1), 1002),
    ],
    ids=["close", "unmasked", "continuation", "compressed"],
)
def test_a_close_or_an_invalid_frame_is_answered_with_a_close(url, data, code):
    with raw_socket(url) as (sock, file, _):
        sock.sendall(data)
        answer = file.read()
        assert (answer[0], int.from_bytes(answer[2:4])) == (0x88, code)


def test_invalid_json_ends_the_call_with_its_error(url):
    with opened(url) as link:
        assert ask(link, **watch(b"k"))["result"]["created"]
        link.send('{"create_request": x}')
        assert "invalid JSON" in receive(link)["error"]["message"]
        assert close_code(link) == 1000


def test_a_text_heartbeat_does_not_end_a_watch(url):
    with opened(url) as link:
        assert ask(link, **watch(b"beat"))["result"]["created"]
        link.send("ping")
        assert ask(link, **watch(b"other"))["result"]["created"]
        post(url, "kv/put", key=b64(b"beat"))
        assert receive(link)["result"]["events"]


def test_a_request_may_be_split_anywhere(url):
    text = json.dumps(watch(b"split"))
    with opened(url) as link:
        for at in range(1, len(text)):
            link.send(text[:at])
            link.send(text[at:] + text[:at])
            assert receive(link)["result"]["created"]
            link.send(text[at:])
            assert receive(link)["result"]["created"]


def test_a_request_that_never_ends_is_refused(url):
    with opened(url) as link:
        for _ in range(MAX_SPLIT_MESSAGES):
            link.send('{"a":')
        assert "invalid JSON" in receive(link)["error"]


def test_a_proxy_is_asked_not_to_buffer_a_watch(url):
    with closing(HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_S)) as connection:
        connection.request("POST", "/v3/watch", json.dumps(watch(b"k")))
        assert connection.getresponse().headers["X-Accel-Buffering"] == "no"


def test_large_messages_arrive_whole(url):
    value = bytes(range(256)) * 8000
    with opened(url) as link:
        ask(link, **watch(b"large"))
        with opened(url, "kv/put") as put:
            assert "header" in ask(put, key=b64(b"large"), value=b64(value))
        assert b64decode(receive(link)["result"]["events"][0]["kv"]["value"]) == value
    with opened(url, "kv/range") as link:
        assert b64decode(ask(link, key=b64(b"large"))["kvs"][0]["value"]) == value
        assert close_code(link) == 1000


def test_many_requests_are_answered_in_order(url):
    with raw_socket(url, "lease/keepalive") as (sock, file, _), ThreadPoolExecutor() as pool:
        sending = pool.submit(sock.sendall, b"".join(frame(b'{"ID": %d}' % number) for number in range(9001, 11_001)))
        for number in range(9001, 11_001):
            length = file.read(2)[1]
            message = file.read(int.from_bytes(file.read(2)) if length == 126 else length)
            assert json.loads(message)["result"]["ID"] == str(number)
        sending.result()


def test_closing_cancels_a_waiting_lock(url):
    def contenders():
        return post(url, "kv/range", key=b64(b"lock/"), range_end=b64(b"lock0"))["count"]

    first, second = ({"name": b64(b"lock"), "lease": post(url, "lease/grant", TTL=600)["ID"]} for _ in range(2))
    post(url, "lock/lock", **first)
    with opened(url, "lock/lock") as link:
        link.send(json.dumps(second))
        eventually(lambda: contenders() == "2", within_s=TIMEOUT_S, what="the second contender")
        assert link.ping().wait(TIMEOUT_S)
    eventually(lambda: contenders() == "1", within_s=TIMEOUT_S, what="its removal")


def test_a_token_is_sent_as_a_header_a_subprotocol_or_a_cookie(secure):
    login = {"name": ADMIN.name, "password": ADMIN.password}
    token = json.loads(fetch(secure.etcd_url, "/v3/auth/authenticate", login, tls=secure.tls)[1])["token"]
    for options, error in [
        ({"additional_headers": {"Authorization": token, "Cookie": "token=wrong"}}, None),
        ({"subprotocols": ["Bearer", token]}, None),
        ({"additional_headers": {"Cookie": f"csrftoken=x; token={token}; a=b"}}, None),
        ({"subprotocols": ["Bearer", "wrong"]}, errors.INVALID_TOKEN),
        ({}, errors.USER_EMPTY),
    ]:
        with opened(secure.etcd_url, ssl=secure.tls, **options) as link:
            result = ask(link, **watch(b"k"))["result"]
            assert result["cancel_reason"].endswith(error.text) if error else "canceled" not in result
    with pytest.raises(InvalidStatus, match="403"):
        opened(secure.etcd_url, ssl=secure.tls, origin="https://127.0.0.2", additional_headers={"Cookie": "token=x"})


def test_an_anonymous_message_must_be_small(secure):
    with opened(secure.etcd_url, ssl=secure.tls) as link:
        assert ask(link, **watch(b"k"))["result"]["canceled"]
        link.send(json.dumps(watch(bytes(60_000))))
        assert close_code(link) == 1009


def test_removing_a_user_ends_its_sockets_even_before_their_first_message(secure):
    add_user([secure], "leaving", "admin")
    options = {"ssl": secure.tls, "subprotocols": ["Bearer", "leaving.secret"]}
    with opened(secure.etcd_url, **options) as link, opened(secure.etcd_url, "kv/put", **options) as put:
        assert "canceled" not in ask(link, **watch(b"k"))["result"]
        change([secure], remove="user", name="leaving")
        assert receive(link)["error"]["message"] == auth.REVOKED.text
        assert close_code(link) == 1000
        assert ask(put, key=b64(b"k"))["message"] == errors.INVALID_TOKEN.text


def test_only_a_socket_without_any_message_is_closed_as_idle(tmp_path, monkeypatch):
    with running_cluster(tmp_path, 1, etcd=True, in_process=True) as (node,):
        monkeypatch.setitem(TIME_LIMITS_S, State.IDLE, 3.0)
        with opened(node.etcd_url) as used:
            assert "error" not in ask(used, **watch(b"first"))
            with opened(node.etcd_url) as silent:
                assert close_code(silent) == 1008
            assert "error" not in ask(used, **watch(b"second"))


def test_a_stopping_node_closes_its_sockets(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True) as (node,), ExitStack() as stack:
        link, silent = (stack.enter_context(opened(node.etcd_url)) for _ in range(2))
        assert ask(link, **watch(b"k"))["result"]["created"]
        assert node.stop() == 0
        assert receive(link)["error"]["message"] == errors.STOPPED.text
        assert (close_code(link), close_code(silent)) == (1000, 1001)


@pytest.fixture
def small(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True, settings={"limits": {"memory_bytes": 256 << 20}}) as (node,):
        yield node


def held_bytes(node):
    return sum(each["memory_bytes"] for each in node.request("GET", "/cluster/clients")[1]["clients"])


def test_a_slow_reader_costs_little_memory_and_misses_nothing(small):
    values = [bytes([number]) * 200_000 for number in range(150)]
    with opened(small.etcd_url, max_queue=1) as link:
        ask(link, **watch(b"slow"))
        for value in values:
            post(small.etcd_url, "kv/put", key=b64(b"slow"), value=b64(value))
        assert 1 << 18 < held_bytes(small) < 8 << 20
        received = []
        while len(received) < len(values):
            received += [b64decode(event["kv"]["value"]) for event in receive(link)["result"]["events"]]
    assert received == values
    eventually(lambda: small.metric("watchers") == 0, within_s=TIMEOUT_S, what="the watch to end")


@pytest.mark.real_start
def test_large_messages_stay_within_the_memory_budget(small):
    with opened(small.etcd_url, "kv/put") as link:
        link.send(bytes(17 << 20))
        assert close_code(link) == 1009

    def put(number):
        with opened(small.etcd_url, "kv/put") as link:
            return ask(link, key=b64(b"%d" % (number % 2)), value=b64(bytes(2 << 20)))

    def stall(sock):
        with suppress(ConnectionError):     # the node closes those for which it has no room
            sock.sendall(frame(bytes(12 << 20), length=15 << 20))

    with ThreadPoolExecutor(30) as pool:
        assert all("header" in response for response in pool.map(put, range(30)))
        with ExitStack() as stack:
            list(pool.map(stall, [stack.enter_context(raw_socket(small.etcd_url))[0] for _ in range(20)]))
            assert post(small.etcd_url, "kv/range", key=b64(b"0"), count_only=True)["count"] == "1"
    eventually(lambda: held_bytes(small) < 20_000, within_s=TIMEOUT_S, what="all sockets to close")
    assert "header" in put(0)
    assert small.memory_bytes("VmHWM") < 256 << 20
