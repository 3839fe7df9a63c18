"""Every decoder of external input, with valid seeds from the project's encoders and the exceptions that it may raise.

`test_decoders.py` feeds each decoder some corrupt input in every test run. `scripts/fuzz.sh` runs coverage-guided
fuzzing under the sanitizers.
"""

import ctypes
import functools
import io
import json
import os
import struct
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

import lmdb
from xxhash import xxh3_64_intdigest

from fastkv._core.buffer import WriteBuffer
from fastkv._core.client.batch import dispatch_responses, encode_reads, encode_writes
from fastkv._core.client.escape import format_page
from fastkv._core.client.items import ItemFactory
from fastkv._core.codes import CompareTarget, FrameFlag, Kind, LeaseOp, Opcode, Relation
from fastkv._core.frontend.frames import FrameReader, FrameTooLarge, encode_frame
from fastkv._core.frontend.replies import count_results
from fastkv._core.frontend.resp import RequestReader as RedisReader
from fastkv._core.frontend.resp import RespProtocolError
from fastkv._core.grpc.kv_requests import InvalidRequest, Method, Translator
from fastkv._core.log.command import encode_command, encode_session
from fastkv._core.log.entry import BatchBuilder, EntryBatch, encode_tag
from fastkv._core.operations import OPERATIONS
from fastkv._core.state.apply import Table
from fastkv._core.state.preload import preload
from fastkv._core.state.store.summary_blocks import BlockEntries
from fastkv._core.state.system_records import load_system_state
from fastkv.api.etcd.json_codec import encode_message, read_messages
from fastkv.api.etcd.schema import pb
from fastkv.api.http import params
from fastkv.api.http.body_parser import parse_json
from fastkv.api.http.connection.logged_target import logged_target
from fastkv.api.http.connection.parser import BodyBudget, RequestParser
from fastkv.api.http.keys.scan import Range, decode_cursor
from fastkv.api.http.keys.txn_json import parse as parse_transaction
from fastkv.api.http.large_json import parse_in_steps
from fastkv.api.http.responses import HttpError
from fastkv.api.json_reader import WINDOW_BYTES
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.globs import matches
from fastkv.api.redis.replies import CommandError
from fastkv.cli.transaction.json_format import read_document
from fastkv.cli.transaction.text_format import read_lines
from fastkv.client.addresses import parse_endpoints
from fastkv.client.results import Item
from fastkv.config.loader import load_file
from fastkv.errors import BadBackup, ConfigError, CursorExpired, NewerVersion, RequestError, StorageError
from fastkv.import_export.formats.charset import open_text
from fastkv.import_export.formats.detect_format import read_entries
from fastkv.import_export.records import BadImportError
from fastkv.import_export.redis.redis_url import parse_url
from fastkv.kv.auth import AuthChangeRefusedError, AuthDocument, apply_change
from fastkv.kv.scan_views import Cursor
from fastkv.kv.store import StoreMeta
from fastkv.model.shard_map import Endpoints, Shard, ShardRecord, Split
from fastkv.offline import backup_files
from fastkv.raft import Member, Membership, Message, messages
from fastkv.service.access.authentication import split_credentials
from fastkv.service.requests.scan_forwarding import split_cursor, tag_cursor
from fastkv.storage.backup.backup_format import Backup, encode_trailer, read_backup
from fastkv.storage.backup.portable_backup import read_content, read_exactly
from fastkv.storage.lmdb.format import IDENTITY_KEY, META_KEY, decode_meta, encode_meta
from fastkv.storage.lmdb.verify import NAMES, NO_LIMIT, check_store
from fastkv.storage.wal import format as wal
from fastkv.wire import backup, client, counter, http, message_gaps, peer, peer_requests, shards, transactions, watches
from fastkv.wire.client import HelloReply, Record, ScanRequest
from fastkv.wire.peer_requests import SubscriberCount
from fastkv.wire.requests import complete
from tests.fuzz import connections, redis_decoders
from tests.fuzz.target import Decoder, one_of
from tests.offline.etcd_files import UNUSUAL

VALUE_LIMIT = 1 << 20
RECORD = client.encode_record(Record(7, 3, 2, 0, b"blue"))


def etcd_transaction() -> bytes:
    """Return a nested TxnRequest with every kind of operation, which reaches all decoders of KV requests."""
    steps = [
        pb.RequestOp(request_range=pb.RangeRequest(key=b"a", range_end=b"b", limit=2, keys_only=True)),
        pb.RequestOp(request_put=pb.PutRequest(key=b"c", value=b"blue", lease=7, prev_kv=True)),
        pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"d", range_end=b"\0", prev_kv=True)),
    ]
    compare = pb.Compare(key=b"a", range_end=b"b", target=pb.CompareTarget.VALUE, value=b"blue")
    nested = pb.RequestOp(request_txn=pb.TxnRequest(compare=[compare], failure=steps))
    return pb.TxnRequest(compare=[compare], success=steps, failure=[nested]).SerializeToString()


def read_etcd_json(data: bytes) -> None:
    for body in (data, data.replace(b":", b":" + b" " * WINDOW_BYTES)):       # the second is read in parts
        list(read_messages(body, pb.TxnRequest, 1 << 20))


# -- operations, in the log and in requests --------------------------------------------------------------------------

ARGUMENTS = {
    "incr": counter.encode_number(-5),
    "append": client.encode_append_argument(b"more"),
    "lease": transactions.encode_lease_argument(LeaseOp.GRANT, ttl_ms=1000),
    "delete_range": b"z",
    "compact": counter.encode_number(1),
    "advance_revision": counter.encode_number(0),
    "txn": transactions.encode_transaction(
        [
            transactions.Compare(b"a", CompareTarget.VALUE_OF, Relation.EQUAL, b"1"),
            transactions.Compare(b"a", CompareTarget.VERSION_OF, Relation.LESS, 9, end=b"c"),
        ],
        [transactions.get_step(b"a"), transactions.write_step(Opcode.PUT, b"b", b"2")],
        [transactions.scan_step(ScanRequest(b"a", b"z")), transactions.write_step(Opcode.DELETE, b"c")],
    ),
}
NO_KEY = ("lease", "txn", "compact", "advance_revision")


def commands() -> list[tuple[int, bytes]]:
    """Return an entry of each kind that clients may propose, both plain and with all options."""
    made = [(int(Kind.ENTRY_SESSION), encode_session(9)), (int(Kind.ENTRY_SESSION), encode_session(9, 2**62))]
    for operation in OPERATIONS:
        argument = ARGUMENTS.get(operation.name, b"v" if operation.name in ("put", "get_and_set") else b"")
        key = b"" if operation.name in NO_KEY else b"a"
        made.append((operation.kind, encode_command(operation.kind, key, argument)))
        made.append((operation.kind, encode_command(operation.kind, key, argument, session=(2**62, 1))))
    made.append((int(Kind.ENTRY_PUT), encode_command(Kind.ENTRY_PUT, b"a", b"v", compare=1, lease=2**63 + 1000)))
    made.append((int(Kind.ENTRY_PUT), encode_command(Kind.ENTRY_PUT, b"a", flags=0xC0)))
    with_etcd_rules = ARGUMENTS["txn"][:6] + b"\1" + ARGUMENTS["txn"][7:]
    made.append((int(Kind.ENTRY_TXN), encode_command(Kind.ENTRY_TXN, b"", with_etcd_rules)))
    return made


def request_frames() -> list[bytes]:
    opcodes = {operation.kind: operation.opcode for operation in OPERATIONS}
    requests = [(opcodes[kind], body) for kind, body in commands() if kind in opcodes]
    requests += [(Opcode.GET, client.encode_get(b"a")), (Opcode.GET, client.encode_get_as_of(b"a", 1))]
    hello = encode_frame(Opcode.HELLO, 0, 0, 1, b"client")
    return [hello + encode_frame(opcode, 0, 0, 2, body) for opcode, body in requests]


def batch_of(entries: Sequence[tuple[int, bytes]]) -> EntryBatch:
    builder = BatchBuilder()
    for kind, body in entries:
        builder.append(kind, body)
    return builder.take()


def apply(data: bytes) -> None:
    """Apply encoded log entries. Anything that passes admission must apply without an error."""
    count, at = 0, 0
    while at + 8 <= len(data):
        at += 8 + int.from_bytes(data[at : at + 4], "little")
        count += 1
    batch = EntryBatch(data, count)
    batch.check_commands(VALUE_LIMIT)
    table, results = Table({}.get), WriteBuffer()
    done = 0
    while done < count:
        done = table.apply(batch, done, count, done + 1, results)
    assert count_results(results.take()) == count
    load_system_state(table.system_records())


# -- files -----------------------------------------------------------------------------------------------------------

BACKUP = encode_trailer(Backup("demo", "node-1", 9, 2, 7, 1, "0" * 16, 0, "0" * 16, "lmdb-0.9", "2026-01-01T00:00:00Z"))
SCRATCH = ctypes.CDLL(None).memfd_create(b"fuzz", 0)      # conda's Python has no os.memfd_create


def as_file(data: bytes) -> Path:
    os.ftruncate(SCRATCH, 0)
    os.pwrite(SCRATCH, data, 0)
    return Path(f"/proc/self/fd/{SCRATCH}")


def with_checksum(data: bytes) -> bytes:
    """Fix the checksum in the last 8 bytes; otherwise no input would get past it."""
    return data[:-8] + xxh3_64_intdigest(data[:-8]).to_bytes(8, "little")


def read_record(data: bytes) -> object:
    """Parse a log record after fixing its checksum, and also the payload of a state record."""
    header, payload = data[:72], data[72:]
    if len(header) == 72:
        header = header[:-8] + xxh3_64_intdigest(header[:-8], 5).to_bytes(8, "little")
    position = int.from_bytes(data[8:16], "little")
    found = wal.parse_record(header + payload, 0, position, 5)
    return wal.parse_state(payload) if found is not None and found.kind == wal.STATE else found


def wal_records() -> list[bytes]:
    entries, state = batch_of(commands()).data, wal.encode_state(wal.HardState(3, "node-2", 8), 9, 3)
    return [
        wal.encode_record_header(
            kind, len(payload), xxh3_64_intdigest(payload), position=1 << 32, first_index=1, entry_count=count, term=3,
            durable_position=0, commit=0, previous_chain=0, salt=5,
        )[0] + payload
        for kind, count, payload in ((wal.ENTRIES, len(commands()), entries), (wal.STATE, 0, state))
    ]  # fmt: skip


@functools.cache
def small_store() -> bytes:
    """Return a store file with branches, leaves, a value of several pages, and free pages."""
    with (
        tempfile.TemporaryDirectory() as directory,
        lmdb.open(f"{directory}/store", subdir=False, max_dbs=len(NAMES), sync=False) as store,
    ):
        with store.begin(write=True) as transaction:
            data, _, meta = (store.open_db(name, transaction) for name in (b"data", b"sessions", b"meta"))
            for number in range(100):
                transaction.put(b"key-%d" % number, RECORD + bytes(0 if number else 5000), db=data)
        with store.begin(write=True) as transaction:
            transaction.put(META_KEY, encode_meta(StoreMeta(9, 2, 7, 100, 5, b"{}")), db=meta)
            transaction.put(IDENTITY_KEY, b"demo\0node-1", db=meta)
        return Path(directory, "store").read_bytes()


def corrupt_store(data: bytes) -> bytes:
    """Corrupt that file, which is too long to generate. The input is repeated `u16 offset | u8 byte`."""
    file = bytearray(small_store())
    for where, byte in struct.iter_unpack("<HB", data[: len(data) - len(data) % 3]):
        file[where % len(file)] = byte
    return bytes(file)


def stored_sessions(data: bytes) -> object:
    """Load system records from repeated `u8 key length | u16 record length | key | record`."""
    pairs, at = [], 0
    while at + 3 <= len(data):
        key_end = at + 3 + data[at]
        record_end = key_end + int.from_bytes(data[at + 1 : at + 3], "little")
        pairs.append((data[at + 3 : key_end], data[key_end:record_end]))
        at = record_end
    return load_system_state(pairs)


def sessions_to_store() -> bytes:
    table = Table({}.get)
    once = encode_command(Kind.ENTRY_INCR, b"n", counter.encode_number(1), session=(2**63 + 5, 6))
    entries = [*commands(), (int(Kind.ENTRY_INCR), once), (int(Kind.ENTRY_TIME), (10**12).to_bytes(8, "little"))]
    table.apply(batch_of(entries), 0, len(entries), 1)
    records = table.system_records()
    return b"".join(struct.pack("<BH", len(key), len(record)) + key + record for key, record in records)


# -- HTTP and text ---------------------------------------------------------------------------------------------------

REQUESTS = (
    b"GET /kv/a?consistency=stale HTTP/1.1\r\nHost: x\r\n\r\n",
    b"PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\nhi",
    b"PUT /kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nhi\r\n0\r\nT: x\r\n\r\n",
    b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
)
TRANSACTION = json.dumps({
    "if": [{"key": "a", "revision": 41}, {"prefix": "b", "exists": False}, {"key": "c", "value": "x", "op": "<"}],
    "then": [{"put": {"key": "a", "value": "4", "ttl": 9}}, {"get": "b"}, {"incr": {"key": "n", "by": 2}}],
    "else": [{"scan": {"prefix": "a", "limit": 3}}, {"txn": {"then": [{"delete": "a"}]}}],
}).encode()  # fmt: skip
REDIS = b'*3\r\n$3\r\nSET\r\n$1\r\na\r\n$2\r\nhi\r\nSET a "two\\x20words" \'b\'\r\n'
RULES = b"""{"set": "user", "name": "alice", "roles": ["admin"], "password": "x"}
{"set": "role", "name": "web", "read": ["a/*"], "write": ["b"], "rights": ["log"]}
{"set": "token", "name": "t1", "user": "alice", "ends_ms": 9, "sha256": "%064d"}
{"remove": "role", "name": "web"}""" % 7
IMPORTS = (
    b'{"key": "a", "value": "1", "ttl": 9}\n{"key": "z", "type": "zset", "elements": [["a", "1"]]}\n',
    b"key,value\na,1\n",
)
LINES = b"""if    stock:7 revision = 41
      order:9 missing
then  put stock:7 4
      put order:9 "two of\\x20them" --ttl 1h
else  get stock:7
"""


def read_http(data: bytes) -> None:
    """Parse HTTP requests in chunks whose length is given by the first byte."""
    reader = RequestParser(
        body_limit_bytes=1000, value_limit_bytes=500, head_limit_bytes=16 << 10, budget=BodyBudget(10_000)
    )
    step = max(1, data[0]) if data else 1
    for at in range(1, len(data), step):
        reader.feed(data[at : at + step])


def read_http_parameters(data: bytes) -> None:
    """Parse a key, a query and the value of each conditional header, which are on separate lines."""
    key, query, header = (*data.split(b"\n"), b"", b"")[:3]
    logged_target(b"/kv/" + key, query)
    params.key_from_path(key)
    parsed = params.Params(query, ("db", "consistency", "revision", "ttl", "lease", "prev", "if_revision"))
    parsed.db(16), parsed.consistency(), parsed.read_revision(), parsed.boolean("prev"), params.expiry_param(parsed)
    params.etag_matches(header, 7)
    params.idempotency_key({b"idempotency-key": header})
    params.write_condition(parsed, {b"if-match": header})


def read_redis(data: bytes) -> None:
    """Parse RESP requests in chunks, like `read_http`."""
    reader = RedisReader(1000)
    step = max(1, data[0]) if data else 1
    for at in range(1, len(data), step):
        reader.feed(data[at : at + step])


def change_rules(data: bytes) -> None:
    """Apply one change of users and roles per line. An accepted change must survive encoding and decoding."""
    access = AuthDocument()
    for line in data.splitlines():
        if isinstance(asked := parse_json(line), dict):
            access = apply_change(access, asked)
            assert AuthDocument.decode(access.encode()) == access


def read_import(data: bytes) -> None:
    with open_text(io.BytesIO(data)) as opened:
        for _ in read_entries(opened):
            pass


def text(read: Callable[[str], object]) -> Callable[[bytes], object]:
    return lambda data: read(data.decode(errors="surrogateescape"))


# -- the protocol ----------------------------------------------------------------------------------------------------

APPEND = Message(messages.APPEND, "node-1", "node-2", 3, index=9, log_term=3)
HEARTBEAT = Message(messages.HEARTBEAT, "node-1", "node-2", 3, index=9)
WATCH = watches.WatchRequest(b"a", b"b", after=3, with_prev=True)
EVENTS = struct.pack("<BBHIIIQ", 1, 0, 1, len(RECORD), len(RECORD), 0, 9) + b"a" + RECORD + RECORD
PAGE = struct.pack("<HHI", 1, 0, 4) + RECORD[:32] + b"a" + b"blue"


def body_of(frame: bytes) -> bytes:
    return frame[16:]


FACTORY = ItemFactory(Item)


def page(data: bytes) -> None:
    """Check that the Python and the compiled page decoder accept the same input."""
    assert client.decode_scan_head(data)[0] == FACTORY.from_page(data)[0] == client.decode_scan_page(data).revision


def batch_answers(data: bytes) -> None:
    """Dispatch responses to two puts and two gets that a client has sent as batches."""
    puts, gets = encode_writes(Opcode.PUT, [(b"a", b"1"), (b"b", b"2")]), encode_reads([b"a", b"b"], 0, FACTORY)
    puts.assign_ids(1)
    gets.assign_ids(3)
    reader = FrameReader(4096)
    room = reader.get_buffer(-1)
    nbytes = min(len(data), len(room))
    room[:nbytes] = data[:nbytes]
    reader.received(nbytes)
    dispatch_responses(reader, [puts, gets])
    assert (puts.outstanding, gets.outstanding) == (puts.results.count(None), gets.results.count(None))


ANSWERS = b"".join(
    encode_frame(opcode, FrameFlag.RESPONSE, 0, number, body)
    for opcode, number, body in ((Opcode.PUT, 1, bytes(8)), (Opcode.GET, 3, RECORD))
)

CLIENT_REQUESTS = {
    "frames": Decoder(
        lambda data: FrameReader(4096).feed(data), [encode_frame(Opcode.PING, 0, 0, 1, b"hi") * 2], (FrameTooLarge,)
    ),
    "hello": Decoder(client.decode_hello, [client.encode_hello_body(2, "node-1", "demo", disk=7, address="a:1")]),
    "credentials": Decoder(
        lambda data: split_credentials(data.decode("latin-1"), ":", ["alice"], [5]), [b"YWxpY2U6c2VjcmV0"], ()
    ),
    "redis pattern": Decoder(lambda data: matches(data, data), [rb"a*[^b-d\]]?\*e*"], (CommandError,)),
    "redis number": Decoder(parse_int64, [b"-15", b"0"], (CommandError,)),
    "scan": Decoder(client.decode_scan_request, [client.encode_scan_request(ScanRequest(b"a", b"z", cursor=b"c"))]),
    "scan cursor": Decoder(
        lambda data: Cursor.decode(split_cursor(data)[1]), [tag_cursor("node-1", Cursor(1, 7, 2, b"a").encode())],
        (CursorExpired,),
    ),
    "watch": Decoder(watches.decode_watch, [watches.encode_watch(WATCH), watches.encode_cancel(7)]),
    "log request": Decoder(client.decode_log_request, [client.encode_log_request(3, 20)]),
    "backup ask": Decoder(
        backup.decode_backup_request, [backup.encode_backup_request(backup.BackupRequest(0, 0, True))]
    ),
    "http cursor": Decoder(decode_cursor, [Range(b"a", b"z", False, True, 1).encode_cursor(b"cursor").encode()]),
}
SHARD = Shard("a", 0b1011, 2, (Endpoints("node-1", "a:1", "a:2", "a:3"),))
PEER_MESSAGES = {
    "relayed messages": Decoder(lambda data: list(shards.decode_messages(data)), [shards.encode_message(b"c", b"m")]),
    "part of a Redis command": Decoder(shards.decode_part, [shards.encode_part(shards.Part.COMMAND, [b"dbsize"])]),
    "entries of a source": Decoder(shards.Entries.decode, [shards.Entries(9, 8, 7, 6, 1, b"entry").encode()]),
    "shard description": Decoder(shards.Description.decode, [
        shards.Description("", SHARD, ShardRecord("d", "a", SHARD, (), Split(1, 9)), 1, "", [], "", [], "").encode()
    ]),
    "lacking sites": Decoder(shards.decode_sites, [shards.encode_sites(["east", "west"])]),
    "shard claim": Decoder(shards.decode_claim, [shards.encode_claim("d", SHARD)]),
    "forwarded http request": Decoder(
        http.HttpRequest.decode,
        [http.HttpRequest(b"PUT", b"/kv/k", b"ttl=1", {b"if-match": b"7"}, b"v", b"9").encode(as_watch=False)],
    ),
    "forwarded http part": Decoder(http.HttpPart.decode, [http.HttpPart(http.Next.PART, b"h", b"b", b"OK").encode()]),
    "forwarded http cancel": Decoder(http.decode_cancel, [http.encode_cancel(7)]),
    "append": Decoder(
        lambda data: peer.decode_append("node-1", "node-2", data), [body_of(peer.encode_message(APPEND))]
    ),
    "raft": Decoder(
        lambda data: peer.decode_raft("node-1", "node-2", data), [body_of(peer.encode_message(HEARTBEAT))]
    ),
    "forward": Decoder(
        peer.decode_forward,
        [body_of(peer.encode_forward(1, batch_of(commands()), 0, tag)) for tag in (b"", encode_tag(7, 1, 1, 1))],
    ),
    "forward reply": Decoder(peer.decode_forward_reply, [body_of(peer.encode_forward_reply(1, 0, 0, [bytes(16)]))]),
    "relay": Decoder(
        lambda data: peer.decode_relay(peer.RELAY_TO, data), [body_of(peer.encode_relay(0, ["a", "b"], b"entries"))]
    ),
    "reference": Decoder(
        lambda data: peer.decode_reference("node-1", "node-2", data),
        [peer.decode_relay(peer.RELAY_REFERENCE, body_of(peer.encode_reference(APPEND)))[1]],
    ),
    "results": Decoder(count_results, [bytes(32), struct.pack("<HBBIQ", 0, 0, 0, 3, 9) + b"abc"]),
    "publish": Decoder(peer.decode_publish, [body_of(peer.encode_publish(b"news", b"hello"))]),
    "gap report": Decoder(
        message_gaps.decode_gap_report,
        [body_of(message_gaps.encode_gap_report(message_gaps.GapReport(9, 8, 7, 3, "node-1", "node-2")))],
    ),
    "clients": Decoder(
        functools.partial(peer_requests.decode_request, 1),
        [body_of(peer_requests.encode_request(1, peer_requests.UpdateCounts(True, [SubscriberCount(b"n*", 2, True)])))],
    ),
    "snapshot ask": Decoder(
        peer.decode_snapshot_request, [body_of(peer.encode_snapshot_request(peer.SnapshotRequest(9, 9, 5, 0, 8)))]
    ),
    "snapshot chunk": Decoder(
        peer.decode_snapshot_chunk,
        [body_of(peer.encode_snapshot_chunk(peer.SnapshotChunk(9, 5, 8192, 5, "lmdb-0.9", 4096, b"blue")))],
    ),
    "members": Decoder(Membership.decode, [Membership.of([Member("node-1", "a:1", "a:2", 7)]).encode()]),
}
RESPONSES = {
    "hello answer": Decoder(
        client.decode_hello_reply, [client.encode_hello_reply(HelloReply(3, 9, 9, "a", "b", "c", "d"))]
    ),
    "record": Decoder(client.decode_record, [RECORD]),
    "page": Decoder(page, [client.encode_scan_page(9, 1, b"cursor", PAGE)]),
    "batch answers": Decoder(batch_answers, [ANSWERS], (FrameTooLarge,)),
    "page as lines": Decoder(
        lambda data: format_page(data, 2, False).decode(),
        [client.encode_scan_page(9, 2, b"cursor", PAGE + PAGE.replace(b"blue", "\t€".encode()))],
    ),
    "events": Decoder(lambda data: list(watches.decode_events(data)), [EVENTS]),
    "leases": Decoder(watches.decode_leases, [
        watches.encode_leases_header(9, 1, 1) + watches.encode_lease_list([watches.Lease(1, 2, 3, 1)])
        + watches.encode_lease_keys([b"a"]),
    ]),
    "outcome": Decoder(transactions.decode_outcome, [b"\1" + bytes(7) + bytes(16)]),
    "step results": Decoder(lambda data: list(transactions.decode_results(data)), [b"\1" + bytes(7) + bytes(16)]),
    "backup offer": Decoder(
        backup.decode_backup_offer, [backup.encode_backup_offer(backup.BackupOffer(9, 2, 4096, 5, "lmdb-0.9"))]
    ),
}
FILE_RECORDS = {
    "log record": Decoder(read_record, wal_records()),
    "segment": Decoder(wal.parse_segment_header, [wal.encode_segment_header(1, 2, 3, 4, 1 << 20)]),
    "store's description": Decoder(
        lambda data: decode_meta(with_checksum(data), Path("store")), [encode_meta(StoreMeta(9, 2, 7, 1, 5, b"{}"))],
        (StorageError, NewerVersion),
    ),
    "stored sessions": Decoder(stored_sessions, [sessions_to_store()]),
    "summary block": Decoder(lambda data: list(BlockEntries(data)), [b"\0\3key\x82\1\2\2pt\3"]),
    "replay chunk": Decoder(lambda data: preload(Table({}.get), data), [b"\1\0\0\0a\1\0\x21\0b" + bytes(33)]),
    "backup file": Decoder(lambda data: read_backup(as_file(with_checksum(data))), [BACKUP], (BadBackup,)),
}
USER_INPUT = {
    "configuration": Decoder(
        lambda data: load_file(as_file(data)), [b"cluster: {name: demo}\nlimits:\n  value_bytes: 2MiB\n"],
        (ConfigError,),
    ),
    "transaction in lines": Decoder(text(read_lines), [LINES], (RequestError,)),
    "transaction in JSON": Decoder(text(read_document), [TRANSACTION], (RequestError,)),
    "import": Decoder(read_import, IMPORTS, (BadImportError,)),
    "endpoints": Decoder(text(parse_endpoints), [b"localhost:1, [::1]:2"]),
    "redis url": Decoder(text(parse_url), [b"rediss://a:b@localhost:1/2?ssl_cert_reqs=none"], (BadImportError,)),
}
JSON_REQUESTS = {
    "http parameters": Decoder(
        read_http_parameters, [b'a%2Fb\ndb=1&ttl=1.5&prev&consistency=stale\n"7"', b'k\nlease=9&revision=3\n"1"'],
        (HttpError,),
    ),
    "rules": Decoder(change_rules, [RULES], (HttpError, ValueError, AuthChangeRefusedError)),
    "http json": Decoder(
        lambda data: parse_transaction(parse_json(data), VALUE_LIMIT).encode(),
        [TRANSACTION, TRANSACTION.decode().encode("utf-16")],
        (HttpError,),
    ),
    "large http json": Decoder(
        lambda data: parse_transaction(complete(parse_in_steps(data, len(data))), VALUE_LIMIT).encode(),
        [TRANSACTION, TRANSACTION.decode().encode("utf-16")],
        (HttpError,),
    ),
    "etcd json": Decoder(read_etcd_json, [b"".join(encode_message(pb.TxnRequest.FromString(etcd_transaction())))]),
}
LARGE_DECODERS = {
    "http": Decoder(read_http, [bytes([step]) + b"".join(REQUESTS) for step in (3, 255)], ()),
    "redis": Decoder(read_redis, [bytes([step]) + REDIS for step in (3, 255)], (RespProtocolError,)),
    "binary connection": Decoder(functools.partial(connections.converse, connections.binary), request_frames, ()),
    "grpc connection": Decoder(
        functools.partial(connections.converse, connections.grpc), [connections.grpc_calls(etcd_transaction())], ()
    ),
    "entries": Decoder(apply, [batch_of(commands()).data, *(batch_of([each]).data for each in commands())]),
    "etcd txn": Decoder(
        functools.partial(Translator().translated, Method.TXN_OP), [etcd_transaction()], (InvalidRequest,)
    ),
    "store's pages": Decoder(
        lambda data: check_store(as_file(corrupt_store(data)), content_limit_bytes=NO_LIMIT),
        [b"", struct.pack("<HB", 8200, 1) * 3], (NewerVersion,),
    ),
    "portable backup": Decoder(
        lambda data: read_content(functools.partial(read_exactly, io.BytesIO(corrupt_store(data))), Path("store")),
        [bytes(30)], (BadBackup, NewerVersion),
    ),
    "etcd snapshot": Decoder(lambda data: backup_files.status(as_file(data)), [UNUSUAL], (BadBackup,)),
    **redis_decoders.DECODERS,
}
GROUPS = {
    "client requests": CLIENT_REQUESTS, "json requests": JSON_REQUESTS, "peer messages": PEER_MESSAGES,
    "responses": RESPONSES, "file records": FILE_RECORDS, "user input": USER_INPUT,
}  # fmt: skip
DECODERS = {name: decoder for group in (*GROUPS.values(), LARGE_DECODERS) for name, decoder in group.items()}
TARGETS = {name: one_of(list(group.values())) for name, group in GROUPS.items()} | LARGE_DECODERS
"""What a full run fuzzes. Small decoders share their time."""
