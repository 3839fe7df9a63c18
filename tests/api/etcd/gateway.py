"""HTTP/1.1 requests to the etcd port."""

import json
import socket
from base64 import b64encode
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urlsplit

from tests.api.etcd.client import TIMEOUT_S


def b64(data):
    return b64encode(data).decode()


def fetch(url, path, body=None, headers=None, tls=None):
    """Return the status and the body of a GET or, with a body, a POST."""
    connect = HTTPConnection if tls is None else partial(HTTPSConnection, context=tls)
    with closing(connect(urlsplit(url).netloc, timeout=TIMEOUT_S)) as connection:
        data = json.dumps(body) if isinstance(body, dict) else body
        connection.request("GET" if body is None else "POST", path, data, headers or {})
        response = connection.getresponse()
        return response.status, response.read()


def post(url, route, **fields):
    status, body = fetch(url, f"/v3/{route}", fields)
    assert status == 200, body
    return json.loads(body)


@contextmanager
def open_stream(url, route, *messages, token=""):
    """Yield a function that returns the next HTTP chunk as JSON, or None after the last one."""
    address, body = urlsplit(url), "\n".join(map(json.dumps, messages)).encode()
    with socket.create_connection((address.hostname, address.port), TIMEOUT_S) as sock, sock.makefile("rb") as file:
        head = b"POST /v3/%b HTTP/1.1\r\nHost: [::1]\r\nAuthorization: %b\r\n" % (route, token.encode())
        sock.sendall(head + b"Content-Length: %d\r\n\r\n" % len(body) + body)
        assert file.readline().startswith(b"HTTP/1.1 200")
        while file.readline().strip():
            pass

        def next_chunk():
            data = file.read(int(file.readline(), 16) + 2).strip()
            return json.loads(data) if data else None

        yield next_chunk
