"""A binary protocol connection, from received bytes to sent responses: the cost of a request, excluding the log."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from bench.micro.data import batch_of, numbers
from bench.micro.frontend import LIMIT_BYTES, SHAPES, Frontend, get_stream, put_stream
from bench.micro.measure import Measure
from fastkv._core.codes import FRAME_HEADER_BYTES, Opcode, Status
from fastkv._core.frontend.binary_connection import Role
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.log.append_entries import encode_append


@pytest.fixture(params=SHAPES, ids=[f"c{clients}x{depth}" for clients, depth in SHAPES])
def shape(request: pytest.FixtureRequest) -> tuple[int, int]:
    """Return the number of connections and of requests on each."""
    shape: tuple[int, int] = request.param
    return shape


@pytest.fixture
def frontend(shape: tuple[int, int]) -> Iterator[Frontend]:
    frontend = Frontend(shape[0])
    yield frontend
    frontend.close()


class RequestRounds:
    """Rounds of simultaneous requests from all clients, with different keys in each round."""

    def __init__(self, frontend: Frontend, shape: tuple[int, int], stream_of: Callable[[list[int]], bytes]) -> None:
        self.frontend = frontend
        self.clients, self.depth = shape
        self.operations = self.clients * self.depth
        self.rounds = max(50, 4096 // self.operations)
        self._chosen = [
            [numbers(self.depth, seed=variant * self.clients + client) for client in range(self.clients)]
            for variant in range(self.rounds)
        ]
        self._streams = [[stream_of(chosen) for chosen in variant] for variant in self._chosen]
        self._round = -1

    def streams(self) -> list[bytes]:
        """Check the previous round's responses, and return the next round's requests."""
        if self._round >= 0:
            self.check()
        self._round += 1
        return self._streams[self._round % len(self._streams)]

    def check(self) -> None:
        """Assert that every client has received its responses in order."""
        chosen = self._chosen[self._round % len(self._chosen)]
        expected = [(number, int(Status.OK)) for numbers in chosen for number in numbers]
        assert self.frontend.responses(self.depth) == expected


def bench_put(measure: Measure, frontend: Frontend, shape: tuple[int, int]) -> None:
    """Parse, validate and batch the frames, apply the batch, and respond with one `send` per connection."""
    requests = RequestRounds(frontend, shape, put_stream)

    def run_iteration(streams: list[bytes]) -> None:
        frontend.receive(streams)
        frontend.run_iteration()

    measure.fresh(run_iteration, requests.streams, operations=requests.operations, rounds=requests.rounds)
    requests.check()


def bench_get(measure: Measure, frontend: Frontend, shape: tuple[int, int]) -> None:
    """Serve linearizable reads, whose responses include the value."""
    requests = RequestRounds(frontend, shape, get_stream)

    def run_iteration(streams: list[bytes]) -> None:
        frontend.receive(streams)
        frontend.run_iteration()

    measure.fresh(run_iteration, requests.streams, operations=requests.operations, rounds=requests.rounds)
    requests.check()


def bench_receive_puts(measure: Measure, frontend: Frontend, shape: tuple[int, int]) -> None:
    """Run the first half of `bench_put`: from received bytes to the open batch."""
    requests = RequestRounds(frontend, shape, put_stream)
    streams = requests.streams()

    def setup() -> list[bytes]:
        frontend.ingress.reset_wake()
        frontend.ingress.take_writes()
        return streams

    def receive(streams: list[bytes]) -> bool:
        frontend.receive(streams)
        return True

    assert measure.fresh(receive, setup, operations=requests.operations, rounds=requests.rounds)
    taken = frontend.ingress.take_writes()
    assert taken is not None
    assert len(taken[1]) == requests.operations


def bench_receive_appends_of_a_peer(measure: Measure) -> None:
    """Pass AppendEntries frames of 16 entries to the owner as bytes. Time per frame."""
    frontend = Frontend(1)
    (connection,) = frontend.connections
    connection.configure(Role.PEER, "b", LIMIT_BYTES)
    body = encode_append(3, 99, 3, 99, 90, 0, [(3, batch_of(16))])[FRAME_HEADER_BYTES:]
    stream = encode_frame(Opcode.APPEND, 0, 0, 0, body) * 16

    def receive() -> int:
        before = frontend.peer_frames
        frontend.receive([stream])
        return frontend.peer_frames - before

    assert measure.repeat(receive, operations=16) == 16
    frontend.close()
