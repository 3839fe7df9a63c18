"""HTTP requests that show the whole response, and watches that are read line by line."""

import http.client
import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any, NamedTuple

from fastkv.chaos.local.ports import HOST
from tests.framework.clients import TIMEOUT_S, User, login_of, tls_context

REDIRECT = {"X-Fastkv-Redirect": "true"}
NDJSON = {"Accept": "application/x-ndjson"}


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    """Without Date."""
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


@contextmanager
def sent(node, method, path, body=None, headers={}, user: User = None) -> Iterator[http.client.HTTPConnection]:  # noqa: B006
    """Yield a connection whose response has not been read."""
    login = login_of(node, user)
    if node.tls:
        link = http.client.HTTPSConnection(HOST, node.http_port, timeout=TIMEOUT_S, context=tls_context(node, login))
    else:
        link = http.client.HTTPConnection(HOST, node.http_port, timeout=TIMEOUT_S)
    with closing(link):
        link.request(method, path, json.dumps(body) if isinstance(body, dict) else body, login.headers | headers)
        yield link


def response_of(link: http.client.HTTPConnection) -> Response:
    with link.getresponse() as response:
        headers = {name: value for name, value in response.getheaders() if name != "Date"}
        return Response(response.status, headers, response.read())


def fetch(node, method, path, body=None, headers={}, user: User = None) -> Response:  # noqa: B006
    with sent(node, method, path, body, headers, user) as link:
        return response_of(link)


@contextmanager
def watching(node, query, headers={}, user: User = None) -> Iterator[Iterator[dict[str, Any]]]:  # noqa: B006
    """Yield the changes of a watch that has started, and the error that ends it."""
    with sent(node, "GET", f"/watch?{query}", None, NDJSON | headers, user) as link, link.getresponse() as response:
        assert response.status == 200, response.read()
        assert json.loads(response.readline()).keys() == {"revision"}
        yield (line for line in map(json.loads, response) if line.keys() != {"revision"})


def watchers(*clusters) -> float:
    return sum(node.metric("watchers") for cluster in clusters for node in cluster if node.running)
