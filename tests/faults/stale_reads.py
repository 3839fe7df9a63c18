"""Detects stale reads: a writer increments a counter, and readers on every node must never see it decrease.

Once a value has been acknowledged or read, every later read on any node must return it or a newer one. The writer uses
compare-and-set, so a delayed write whose response was lost changes nothing.
"""

import http.client
import json
from collections import Counter
from functools import partial

from fastkv._core.codes import Consistency, Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv.chaos.local.node import NO_RESPONSE
from fastkv.client.addresses import Address
from fastkv.loadgen import runner
from fastkv.wire.client import decode_record, encode_get
from tests.e2e.background import LIMIT_S, Background
from tests.framework.cluster import Cluster, Node, eventually

KEY = "counter"
PACE_S = 0.005
"""The pause between two requests of a thread; this is not a load test."""

FRESH = ("linearizable", "lease")
"""The consistency levels that guarantee the newest value."""


class StaleReadChecker(Background):
    """Runs one writer thread, and one reader thread per node, until the end of the `with` block."""

    FIRST_WRITES = 10

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(self._write, *(partial(self._read, node) for node in cluster))
        self.stale: list[str] = []
        self.answered: Counter[str] = Counter()
        """The number of successful reads on each node."""
        self.floor = 0
        """The oldest value that a read which begins now may see."""
        self._nodes = list(cluster)

    def saw(self, value: int, floor: int, what: str) -> None:
        """Record the value of a read that began when the floor was `floor`."""
        with self.lock:
            if value < floor:
                self.stale.append(f"{what}: {value}, after {floor}")
            self.floor = max(self.floor, value)

    def _write(self) -> None:
        turn, known = 0, None
        while not self.ended.wait(PACE_S):
            node = self._nodes[turn % len(self._nodes)]
            try:
                known = self._read_counter(node) if known is None else self._count_up(node, *known)
            except NO_RESPONSE:
                known = None
            turn += known is None       # a node that does not respond may be paused

    @staticmethod
    def _read_counter(node: Node) -> tuple[int, int] | None:
        """Return the value and revision, or None if the read fails."""
        status, answer = node.request("GET", f"/kv/{KEY}", timeout_s=1)
        if status == 404:
            return 0, 0
        return (int(answer["value"]), answer["revision"]) if status == 200 else None

    def _count_up(self, node: Node, value: int, revision: int) -> tuple[int, int] | None:
        body = b"%d" % (value + 1)
        status, answer = node.request("PUT", f"/kv/{KEY}?if_revision={revision}", body, timeout_s=1)
        if status not in (200, 201):
            return None
        with self.lock:
            self.floor = max(self.floor, value + 1)
            self.writes += 1
        return value + 1, answer["revision"]

    def _read(self, node: Node) -> None:
        while not self.ended.wait(PACE_S):
            for consistency in FRESH:
                floor = self.floor
                try:
                    status, answer = node.get(KEY, f"?consistency={consistency}")
                except NO_RESPONSE:
                    continue
                if status == 200:
                    self.saw(int(answer["value"]), floor, f"{consistency} on {node.node_id}")
                    self.answered[node.node_id] += 1


class PendingReads:
    """Reads that a test sends at a chosen moment, and that may wait in a paused node's sockets.

    Some use HTTP. The others are pipelined on one binary connection, which the constructor opens while the node still
    responds.
    """

    PIPELINED = 32

    def __init__(self, node: Node) -> None:
        self.node = node
        self._binary = eventually(lambda: runner.connect(Address.parse(node.endpoint)), ignoring=OSError, what="HELLO")
        self._binary.settimeout(LIMIT_S)
        self._http: list[tuple[str, http.client.HTTPConnection]] = []

    def ask(self, key: str = KEY) -> None:
        """Send all reads without waiting for responses."""
        for consistency in FRESH * 2:
            connection = http.client.HTTPConnection("127.0.0.1", self.node.http_port, timeout=LIMIT_S)
            connection.request("GET", f"/kv/{key}?consistency={consistency}")
            self._http.append((consistency, connection))
        kinds = (Consistency.LINEARIZABLE, Consistency.LEASE_READ)
        self._binary.sendall(
            b"".join(
                encode_frame(Opcode.GET, 0, 0, number, encode_get(key.encode(), kinds[number % 2]))
                for number in range(self.PIPELINED)
            )
        )

    def answers(self) -> list[tuple[str, str]]:
        """Return (kind of read, value) for each read that was not rejected, and close the connections."""
        answers = []
        for consistency, connection in self._http:
            response = connection.getresponse()
            said = response.read()
            assert response.status in (200, 503, 504), said
            if response.status == 200:
                answers.append((f"HTTP {consistency}", json.loads(said)["value"]))
            connection.close()
        return answers + self._binary_answers()

    def _binary_answers(self) -> list[tuple[str, str]]:
        reader, answers, missing = FrameReader(1 << 16), [], self.PIPELINED
        while missing:
            received = self._binary.recv(1 << 16)
            assert received, "the node hung up"
            for _, _, status, _, body in reader.feed(received):
                missing -= 1
                assert status in (Status.OK, Status.NO_LEADER, Status.TIMEOUT), (status, body)
                if status == Status.OK:
                    answers.append(("binary", decode_record(body).value.decode()))
        self._binary.close()
        return answers
