"""No read blocks the event loop on the disk: it is answered once its records have been fetched."""

from collections.abc import Callable

import pytest

from fastkv._core.codes import Consistency, Opcode, Status
from fastkv.config import NodeConfig
from fastkv.kv import disk_reads
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.requests.encoded import EncodedService
from fastkv.service.requests.scans import ScanService
from fastkv.service.requests.work_queue import WorkQueue
from fastkv.wire.client import ScanRequest, encode_get_as_of, encode_scan_request
from tests.core.transactions import within
from tests.node.conftest import Answer, Bench
from tests.reference.txn_codec import get, scan


def scan_page(bench: Bench) -> list[Answer]:
    answers: list[Answer] = []
    node, table = bench.node, bench.machine.table
    encoded = EncodedService(node.ingress, node.outbox, node.reads, node.watches, table, node.time, lambda: False)
    scans = ScanService(
        NodeConfig(), node, encoded, PeerRequests(None, lambda: None), lambda: 0, WorkQueue(1, lambda nbytes: True),
        ingress=node.ingress, time=node.time, table=table, scanner=bench.machine.scanner, ranges=bench.machine.ranges,
    )  # fmt: skip
    scans.scan(UNRESTRICTED, encode_scan_request(ScanRequest(start=b"cold")), lambda *answer: answers.append(answer))
    return answers


READS: dict[str, Callable[[Bench], list[Answer]]] = {
    "stale": lambda bench: bench.get(b"cold", Consistency.STALE_READ),
    "past": lambda bench: bench.ask(Opcode.GET, encode_get_as_of(b"cold", 1)),
    "key of a transaction": lambda bench: bench.ask(Opcode.TXN, within([], [get(b"cold")]).body),
    "range of a transaction": lambda bench: bench.ask(Opcode.TXN, within([], [scan(b"cold")]).body),
    "listing": scan_page,
}


@pytest.fixture
def bench() -> Bench:
    """A single node whose key `cold` is on the disk alone."""
    made = Bench(("node-1",))
    made.lead()
    made.put(b"cold", b"from the disk")
    made.node.run_iteration()
    made.sync()
    made.machine.checkpointer.start()
    made.store.complete()
    made.store._is_cold = lambda key: key == b"cold"
    return made


@pytest.mark.parametrize("kind", READS)
def test_a_read_waits_for_its_fetch_and_others_do_not(bench: Bench, kind: str) -> None:
    cold, warm = READS[kind](bench), bench.get(b"warm")
    bench.node.run_iteration()
    assert warm
    assert not cold
    bench.store.step()
    bench.node.run_iteration()
    ((status, _, _, payload),) = cold
    assert status == Status.OK
    assert payload.endswith(b"from the disk")


@pytest.mark.parametrize("kind", READS)
def test_a_stopping_node_answers_a_waiting_read(bench: Bench, kind: str) -> None:
    cold = READS[kind](bench)
    bench.node.run_iteration()
    bench.node.stop()
    bench.store.step()
    assert [answer[0] for answer in cold] == [Status.SHUTTING_DOWN]


def test_entries_behind_a_fetch_stay_in_the_log(bench: Bench) -> None:
    answers = []
    for key in b"cold", *[b"warm"] * 20:
        answers.append(bench.put(key))
        bench.node.run_iteration()
        bench.sync()
    assert not any(answers)
    assert len(bench.node.parts.applier.committed) == 1
    bench.store.step()
    bench.ticks(1)
    assert [answer[0] for (answer,) in answers] == [Status.OK] * 21


def test_waiting_reads_are_limited(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disk_reads, "MAX_DEFERRED_READS", 2)
    asked = [READS["stale"](bench) for _ in range(3)]
    while bench.store.jobs:
        bench.store.step()
    bench.node.run_iteration()
    assert [answer[0] for (answer,) in asked] == [Status.OK, Status.OK, Status.OVERLOADED]
