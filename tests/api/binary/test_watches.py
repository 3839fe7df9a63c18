"""The raw port's watches: none outlives its connection, and none that has ended is kept."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

from fastkv._core.codes import Status
from fastkv._core.frontend.binary_connection import BinaryConnection
from fastkv.api.binary.watches import BinaryWatches
from fastkv.node.requests.watches import WatchCallback
from fastkv.service.interface import Service
from fastkv.wire.watches import WatchRequest, encode_watch

EVERYTHING = encode_watch(WatchRequest(b"", b""))


class Client:
    """A connection that keeps what it is answered."""

    caller = None
    unread = 0

    def __init__(self) -> None:
        self.answers: list[tuple[int, int]] = []

    def reply(self, request_id: int, opcode: int, status: int, flags: int, body: bytes) -> None:
        self.answers.append((request_id, status))


class Changes:
    """A service that tells nobody anything by itself; refuses at once where `status` is not OK."""

    def __init__(self) -> None:
        self.status = Status.OK
        self.under_way: dict[int, WatchCallback] = {}
        self._begun = 0

    def watch(
        self, caller: Any, wanted: Any, after: Any, tell: WatchCallback, unread: Any, db: int
    ) -> Callable[[], None]:
        self._begun += 1
        number = self._begun
        tell(self.status, 0, b"")
        if self.status == Status.OK:
            self.under_way[number] = tell
        return lambda: cast("None", self.under_way.pop(number, None))


def begun() -> tuple[BinaryWatches, Changes, Client, BinaryConnection]:
    changes, client = Changes(), Client()
    return BinaryWatches(cast("Service", changes), lambda: None), changes, client, cast("BinaryConnection", client)


def test_reusing_an_id_cancels_the_earlier_watch() -> None:
    watches, changes, client, connection = begun()
    watches.handle_request(connection, 7, EVERYTHING, 0)
    watches.handle_request(connection, 7, EVERYTHING, 0)
    assert list(changes.under_way) == [2]
    watches.on_disconnect(connection)
    assert not changes.under_way, "or it would go on for as long as the node runs"
    assert client.answers == [(7, Status.OK)] * 2


def test_a_refused_watch_leaves_no_state() -> None:
    watches, changes, client, connection = begun()
    changes.status = Status.NO_LEADER
    for number in range(3):
        watches.handle_request(connection, number, EVERYTHING, 0)
    assert client.answers == [(number, Status.NO_LEADER) for number in range(3)]
    assert not watches.memory_of(connection)
