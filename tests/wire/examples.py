"""Example frames. Each release's fixtures record them, and docs/protocol.md shows some."""

from fastkv._core.codes import CompareTarget, Consistency, FrameFlag, Kind, Opcode, Relation, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder, EntryBatch
from fastkv.model.raft_log_types import Segment
from fastkv.raft import messages
from fastkv.raft.messages import Message
from fastkv.wire.backup import BackupRequest, encode_backup_request
from fastkv.wire.client import (
    CLIENT_ROLE,
    PEER_ROLE,
    HelloReply,
    Record,
    ScanRequest,
    encode_get,
    encode_hello_body,
    encode_hello_reply,
    encode_log_request,
    encode_record,
    encode_scan_page,
    encode_scan_request,
)
from fastkv.wire.peer import (
    SnapshotChunk,
    SnapshotRequest,
    encode_forward,
    encode_message,
    encode_snapshot_chunk,
    encode_snapshot_request,
)
from fastkv.wire.transactions import Compare, encode_transaction, write_step

ANSWER = FrameFlag.RESPONSE
RECORD = Record(mod_revision=7, create_revision=7, version=1, lease=0, value=b"blue")
PUT = encode_command(Kind.ENTRY_PUT, b"color", b"blue")
REPLACE_IF_BLUE = encode_transaction(
    [Compare(b"color", CompareTarget.VALUE_OF, Relation.EQUAL, b"blue")], [write_step(Opcode.PUT, b"color", b"red")]
)


def u64(number: int) -> bytes:
    return number.to_bytes(8, "little")


def batch(*entries: tuple[int, bytes]) -> EntryBatch:
    builder = BatchBuilder()
    for kind, body in entries:
        builder.append(kind, body)
    return builder.take()


def scan_item(key: bytes, record: Record) -> bytes:
    encoded = encode_record(record)
    lengths = len(key).to_bytes(4, "little") + len(record.value).to_bytes(4, "little")
    return lengths + encoded[:32] + key + encoded[32:]


HELLO_ANSWER = HelloReply(1, 4 << 20, 1 << 20, "node-1", "demo", "node-2", "127.0.0.1:9002", newest=2)
SCAN_ANSWER = encode_scan_page(7, 1, u64(42) + b"color", scan_item(b"color", RECORD))
APPEND = Message(
    messages.APPEND, "node-1", "node-2", term=5, index=9, log_term=4, commit=9, low_water=8,
    segments=[Segment(10, 5, batch((Kind.NOOP, b""), (Kind.ENTRY_PUT, PUT)))],
)  # fmt: skip
EXAMPLES = {
    "hello": encode_frame(Opcode.HELLO, 0, 0, 0, encode_hello_body(CLIENT_ROLE, "", "demo")),
    "hello-answer": encode_frame(Opcode.HELLO, ANSWER, Status.OK, 0, encode_hello_reply(HELLO_ANSWER)),
    "hello-refused": encode_frame(Opcode.ERROR, ANSWER, Status.WRONG_CLUSTER, 0, b"no such cluster here"),
    "hello-node": encode_frame(
        Opcode.HELLO, 0, 0, 0,
        encode_hello_body(PEER_ROLE, "node-2", "demo", disk=77, address="10.0.0.2:9001", version=2),
    ),
    "session": encode_frame(Opcode.SESSION, 0, 0, 7, b"\x01" + bytes(7)),
    "session-answer": encode_frame(Opcode.SESSION, ANSWER, Status.OK, 7, u64(42)),
    "put-in-session": encode_frame(
        Opcode.PUT, 0, 0, 8, encode_command(Kind.ENTRY_PUT, b"color", b"blue", session=(42, 1))
    ),
    "goodbye": encode_frame(Opcode.GOODBYE, ANSWER, Status.OK, 0, b""),
    "txn": encode_frame(Opcode.TXN, 0, 0, 1, encode_command(Kind.ENTRY_TXN, b"", REPLACE_IF_BLUE)),
    "log": encode_frame(Opcode.LOG, 0, 0, 10, encode_log_request(0, 20)),
    "backup": encode_frame(Opcode.BACKUP, 0, 0, 11, encode_backup_request(BackupRequest(0, 0))),
    "admin": encode_frame(Opcode.ADMIN, 0, 0, 9, b'{"do":"members"}'),
    "snapshot-ask": encode_snapshot_request(SnapshotRequest(900, 1000, 0x55, 4096, 256)),
    "snapshot-chunk": encode_snapshot_chunk(SnapshotChunk(1000, 5, 8192, 0x55, "lmdb-0.9", 4096, b"blue")),
    "put": encode_frame(Opcode.PUT, 0, 0, 1, PUT),
    "put-answer": encode_frame(Opcode.PUT, ANSWER | FrameFlag.CREATED, Status.OK, 1, u64(7)),
    "put-if": encode_frame(Opcode.PUT, 0, 0, 2, encode_command(Kind.ENTRY_PUT, b"color", b"red", compare=6)),
    "put-if-answer": encode_frame(Opcode.PUT, ANSWER, Status.PRECONDITION_FAILED, 2, u64(7)),
    "delete": encode_frame(Opcode.DELETE, 0, 0, 3, encode_command(Kind.ENTRY_DELETE, b"colour")),
    "delete-answer": encode_frame(Opcode.DELETE, ANSWER, Status.KEY_NOT_FOUND, 3, u64(7)),
    "get": encode_frame(Opcode.GET, 0, 0, 4, encode_get(b"color")),
    "get-answer": encode_frame(Opcode.GET, ANSWER, Status.OK, 4, encode_record(RECORD)),
    "get-stale": encode_frame(Opcode.GET, 0, 0, 5, encode_get(b"color", Consistency.STALE_READ)),
    "get-stale-answer": encode_frame(
        Opcode.GET, ANSWER | FrameFlag.STALE, Status.OK, 5, u64(9) + u64(12) + encode_record(RECORD)
    ),
    "scan": encode_frame(Opcode.SCAN, 0, 0, 6, encode_scan_request(ScanRequest(start=b"a", end=b"d", limit=1))),
    "scan-answer": encode_frame(Opcode.SCAN, ANSWER, Status.OK, 6, SCAN_ANSWER),
    "raft": encode_message(Message(messages.VOTE, "node-1", "node-2", term=5, index=9, log_term=4)),
    "append": encode_message(APPEND),
    "forward": encode_forward(1, batch((Kind.ENTRY_PUT, PUT))),
    "forward-reply": encode_frame(Opcode.FORWARD_REPLY, 0, Status.OK, 1, b"\x00\x00\x01\x00" + bytes(4) + u64(7)),
}
