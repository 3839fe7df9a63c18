"""An ingress whose responses a test can read."""

import struct

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Consistency, Kind
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.state.apply import Table

Answer = tuple[int, int, int, bytes]
VALUE_LIMIT = 1000
OPEN_LIMIT = 10_000


def get_body(key: bytes, consistency: int = Consistency.LINEARIZABLE) -> bytes:
    return struct.pack("<BBH", consistency, 0, len(key)) + key


def put_body(key: bytes, value: bytes = b"", **options: object) -> bytes:
    return encode_command(Kind.ENTRY_PUT, key, value, **options)  # type: ignore[arg-type]


def new_ingress(table: Table, on_wake, **changes) -> Ingress:
    """Return an ingress without a queue, whose clock stands still and which postpones no read."""
    defaults = {
        "value_limit_bytes": VALUE_LIMIT, "open_limit_bytes": OPEN_LIMIT, "queue_limit_bytes": 0,
        "clock": lambda: 0, "random_bits": lambda bits: 2, "postpone": lambda nbytes: None,
    }  # fmt: skip
    return Ingress(table, on_wake, **defaults | changes)


class IngressHarness:
    """An ingress over an empty table, and the answers of those who asked."""

    def __init__(self, queue_limit_bytes: int = 0) -> None:
        self.store: dict[bytes, bytes] = {}
        self.table = Table(self.store.get)
        self.wakes = 0
        self.ingress = new_ingress(self.table, self.woken, queue_limit_bytes=queue_limit_bytes)
        self.outbox = Outbox()
        self.errors: list[BaseException] = []
        self.sink = CallbackSink(self.outbox, self.errors.append)

    def woken(self) -> None:
        self.wakes += 1

    def ask(self, opcode: int, body: bytes, db: int = 0) -> list[Answer]:
        """Submit a request; the list gets its answer."""
        answers: list[Answer] = []
        request_id = self.sink.expect(lambda *answer: answers.append(answer))
        self.ingress.submit_frame(self.sink, request_id, opcode, body, db)
        return answers

    def ask_now(self, opcode: int, body: bytes, db: int = 0) -> Answer:
        """Submit a request that is answered on the spot."""
        answers = self.ask(opcode, body, db)
        self.outbox.flush()
        assert len(answers) == 1
        return answers[0]

    def apply(self, key: bytes, value: bytes) -> bytes:
        builder = BatchBuilder()
        builder.append(Kind.ENTRY_PUT, put_body(key, value))
        self.table.apply(builder.take(), 0, 1, 1, WriteBuffer())
        record = self.table.get(key)
        assert record is not None
        return record

    def nothing_taken(self) -> bool:
        return self.ingress.take_writes() is None and self.ingress.take_reads() is None
