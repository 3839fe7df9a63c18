"""Reads and writes the lanes through one node."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any
from urllib.parse import quote

from tests.framework.cluster import Node
from tests.shards.operator.model import slot_of, slots_in
from tests.shards.operator.probes import Connection, NoAnswerError
from tests.shards.operator.sites.history import Lane, Write
from tests.shards.operator.sites.world import cluster_of, label

TIMEOUT_S = 3
"""No check depends on whether it suffices."""


class Client(Connection):
    """A write adds an order, replaces the key `last`, and deletes the mark of the order before it."""

    def _succeed(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        status, response = self._request(method, path, body and json.dumps(body))
        if status != 200:
            raise NoAnswerError(f"{self._name}: {response}")
        return response

    def claims(self, lane: Lane) -> bool:
        """Return whether clients send a lane to this node: by its own map, or else by the last that they had."""
        shards = {row["name"]: row for row in self._report("/console/session")["shards"]}
        if (own := shards.get(cluster_of(self._node))) is None:
            return lane.shard in ("", cluster_of(self._node))
        return own["state"] != "standby" and slot_of(lane.tag) in slots_in(own["slots"])

    def read(self, lane: Lane, consistency: str = "linearizable") -> Write:
        """Return a lane's last write."""
        status, body = self._request("GET", f"/kv/{quote(_key(lane, 'last'))}?consistency={consistency}")
        if status not in (200, 404):
            raise NoAnswerError(f"{self._name}: {body}")
        return lane.writes[int(body["value"]) if status == 200 else 0]

    def write(self, lane: Lane, write: Write) -> None:
        """Append a write. It is conditional, so that it changes nothing if it arrives after the next one."""
        last, parent = _key(lane, "last"), write.parent
        values = {last: str(write.number), _key(lane, write.name): "paid", _key(lane, f"open-{write.number}"): ""}
        steps = [{"put": {"key": key, "value": value}} for key, value in values.items()]
        steps.append({"delete": {"key": _key(lane, f"open-{parent.number}")}})
        condition = {"value": str(parent.number)} if parent.number else {"exists": False}
        if not self._succeed("POST", "/txn", {"if": [{"key": last, **condition}], "then": steps})["succeeded"]:
            raise NoAnswerError(f"{self._name}: an earlier write has arrived")

    def orders(self, lane: Lane) -> set[str]:
        """Return the names of the writes that a lane has."""
        page = self._succeed("GET", f"/kv?prefix={quote(_key(lane, 'order-'))}&keys_only=true&limit=1000")
        assert not page.get("cursor")
        return {item["key"].removeprefix(_key(lane, "")) for item in page["items"]}


def _key(lane: Lane, name: str) -> str:
    return f"{{{lane.tag}}}{name}"


@contextmanager
def connected(node: Node) -> Iterator[Client]:
    with closing(Client(label(node), node, TIMEOUT_S)) as client:
        yield client
