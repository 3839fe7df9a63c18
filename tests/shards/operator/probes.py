"""Asks one node over HTTP what it serves, and to whom. Nothing is forwarded, and no redirect is followed."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from typing import Any

from fastkv.chaos.local.node import NO_RESPONSE
from tests.framework.clients import TIMEOUT_S, Login
from tests.framework.cluster import Node
from tests.shards.http_clients import REDIRECT
from tests.shards.operator.model import KEYS

STANDBY_TIMEOUT_S = 0.2
"""A standby holds requests instead of refusing them."""
NOT_THE_OWNER = ("MOVED", "NO_SLOTS")


class NoAnswerError(Exception):
    """The node is down, or has no leader."""


class Connection:
    """One connection, because a node verifies the password once for each. The methods raise NoAnswerError."""

    def __init__(self, name: str, node: Node, timeout_s: float = TIMEOUT_S) -> None:
        self._name = name
        self._node = node
        self._timeout_s = timeout_s
        self._connection = self._connect()

    def _connect(self) -> HTTPConnection:
        connect = partial(HTTPSConnection, context=self._node.tls) if self._node.tls else HTTPConnection
        return connect(self._node.host, self._node.http_port, timeout=self._timeout_s)

    def close(self) -> None:
        self._connection.close()

    def _request(self, method: str, path: str, body: str | None = None) -> tuple[int, Any]:
        try:
            self._connection.request(method, path, body, self._node.headers | REDIRECT)
            response = self._connection.getresponse()
            return response.status, json.loads(response.read())
        except NO_RESPONSE as error:
            raise NoAnswerError(f"{self._name}: {error!r}") from None

    def _report(self, path: str) -> Any:
        status, body = self._request("GET", path)
        if status != 200:
            raise NoAnswerError(f"{self._name}: {body}")
        return body

    def admits(self, login: Login, key: str) -> bool:
        """Return whether these credentials can read a key that the node serves."""
        if login.name and login.name not in self._report("/cluster/access")["users"]:
            return False        # a failed login would cost a quarter of a second
        with closing(self._connect()) as connection:
            try:
                connection.request("GET", f"/kv/{key}", headers=login.headers | REDIRECT)
                status = connection.getresponse().status
            except NO_RESPONSE as error:
                raise NoAnswerError(f"{self._name}: {error!r}") from None
        if status not in (200, 404, 401, 403):
            raise NoAnswerError(f"{self._name}: status {status}")
        return status in (200, 404)


class Probe(Connection):
    """Reads and writes the keys of the model of shards."""

    def states(self) -> dict[str, str]:
        """Return the state of each shard, as far as the node knows."""
        return {row["name"]: row["state"] for row in self._report("/cluster/overview").get("shards") or ()}

    def state(self) -> str:
        return self.states().get(self._name, "unsharded")

    def values(self) -> dict[str, str | None]:
        """Return the result of a linearizable read of each key that the node serves as a shard."""
        state = self.state()
        if state == "unsharded":
            return {}
        if state == "standby":
            self._connection.sock.settimeout(STANDBY_TIMEOUT_S)
        values = {}
        for key in KEYS:
            status, body = self._request("GET", f"/kv/{key}")
            if status in (200, 404):
                values[key] = body.get("value")
            elif body["code"] not in NOT_THE_OWNER:
                raise NoAnswerError(f"{self._name}: {body}")
        return values

    def write(self, key: str, value: str) -> bool:
        """Return whether the node acknowledges a write, or False if it is not the key's owner."""
        status, body = self._request("PUT", f"/kv/{key}", value)
        if status >= 300 and body["code"] not in NOT_THE_OWNER:
            raise NoAnswerError(f"{self._name}: {body}")
        return status < 300


@contextmanager
def probing(name: str, node: Node) -> Iterator[Probe]:
    with closing(Probe(name, node)) as probe:
        yield probe
