"""Refuses the requests of `Scope.NAMED` from a client whose HELLO has not named this shard."""

from fastkv._core.frontend.binary_connection import BinaryConnection
from fastkv.service.shards.local import LocalShard
from fastkv.wire.client import PINNED_CLIENT_ID, RESERVE_CLIENT_ID, ROUTING_CLIENT_ID, Hello

_CHECK_ONE_SHARD = (ROUTING_CLIENT_ID, RESERVE_CLIENT_ID, PINNED_CLIENT_ID)
"""The clients that act on the flag ONE_SHARD of a page. It is how they learn of a split."""


class UnnamedShard:
    """The clients that may take this shard for the whole store."""

    def __init__(self, local: LocalShard) -> None:
        self._local = local
        self._client_ids: dict[BinaryConnection, str] = {}

    def on_hello(self, connection: BinaryConnection, hello: Hello) -> None:
        """Remember a client that names no cluster."""
        if not hello.cluster:
            self._client_ids[connection] = hello.id

    def on_disconnect(self, connection: BinaryConnection) -> None:
        """Release a closed connection."""
        self._client_ids.pop(connection, None)

    def refusal(self, connection: BinaryConnection, request: str) -> str:
        """Return the message with which to refuse a request, or "" if it may be executed."""
        client_id = self._client_ids.get(connection)
        if client_id is None or not self._local.is_partial or (request == "SCAN" and client_id in _CHECK_ONE_SHARD):
            return ""
        return (
            f"{request} would cover only shard {self._local.name}: name it in HELLO (`cluster=` in Python), and repeat "
            "the request on the other shards"
        )
