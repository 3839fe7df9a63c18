"""Fuzz targets for Redis' formats, and for those that carry Redis commands between nodes."""

import contextlib
import re
import struct
from functools import cache
from io import BytesIO

import orjson

from fastkv._core.codes import Kind, Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.redis.collections.collection import MemoryPages
from fastkv._core.redis.collections.tree_node import CorruptCollection
from fastkv._core.redis.declarations.command_table import COMMANDS
from fastkv._core.redis.encoding.forwarded import ReplyCollector, deliver_replies
from fastkv._core.redis.encoding.requests import ClientFlag, CommandBatch, decode_list, split_outcomes
from fastkv._core.redis.footprint import Footprint
from fastkv._core.redis.helpers.rdb_writer import RdbWriter
from fastkv._core.redis.leader.executor import Job
from fastkv._core.state.apply import CorruptEntry
from fastkv._core.state.changes.watch_index import WatchGroup
from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow.errors import Unsupported
from fastkv.import_export.follow.translator import Translator
from fastkv.import_export.formats.rdb import read_rdb
from fastkv.import_export.records import BadImportError
from fastkv.import_export.redis.sync_stream import SyncStream
from fastkv.rdb.checksum import crc64
from fastkv.rdb.documents import cbor_as_json
from fastkv.rdb.values import INVALID_DATA
from fastkv.service.access.principal import Caller
from fastkv.storage.history_segment import decode_segment, encode_header
from fastkv.wire import commands, watches
from fastkv.wire.forwarded_commands import BatchResponse, ForwardedBatch, Mode, Position, Rest
from fastkv.wire.resp import InvalidResp, RespReader, encode_command
from tests.core.redis.differential import parse
from tests.core.redis.local import LaggingEngine, reraise, single_entry, words
from tests.core.redis.payloads import SMALL_VALUES, group, listpack, payload, stream, string, zeros
from tests.fuzz.target import Decoder
from tests.reference.effects import decode_effects

STATE = [*SMALL_VALUES, "pfadd hyperloglog a b", "geoadd geo 1 1 a 1.1 1 b", "hexpire table 9 fields 1 g"]
STATE += ['json.set json $ {"a":[1,2.5,"x",true,null],"b":{"a":{}}}']
LIBRARY = b"#!lua name=a\nredis.register_function{function_name='f', callback=function() end, flags={'no-writes'}}"
EXTREMES = {b"^": 2**63 - 1, b"_": -(2**63), b"&": 2**64 - 1, b"%": 2**31, b"!": -1, b"?": 1e308}
"""Abbreviations for numbers that mutations rarely produce."""
SEPARATOR = b"|||"
READS = {
    b"list": "lrange k 0 -1", b"hash": "hgetall k", b"set": "smembers k", b"zset": "zrange k 0 -1 withscores",
    b"stream": "xinfo stream k full", b"ReJSON-RL": "json.resp k",
}  # fmt: skip


class ErrorReply(Exception):
    """A command has failed."""


def new_engine(*state) -> LaggingEngine:
    engine = LaggingEngine(value_limit_bytes=1 << 16, memory_bytes=32 << 20, entry_bytes=1 << 20, duration_ms=200)
    engine.propose(*state, watches=())
    engine.drain()
    return engine


shared_engine = cache(new_engine)


def call(engine: LaggingEngine, *arguments):
    """Execute a command on a leader and a follower, and return its reply, which must be valid RESP."""
    request = engine.propose(words(arguments))
    engine.drain()
    if request.reply and request.reply.startswith(b"-"):
        raise ErrorReply(request.reply)
    return request.reply and parse(request.reply).value


# -- commands and their arguments --------------------------------------------------------------------------------------


def run_commands(data: bytes) -> None:
    """Execute a command for each line, and discard the entry, so that the next input finds the same state."""
    lines = [words([EXTREMES.get(word, word) for word in line.split(b" ")]) for line in data.splitlines()[:4]]
    engine, batch = shared_engine(*STATE), CommandBatch()
    batch.add(CallbackSink(Outbox(), reraise), 1, [line for line in lines if line[0].lower() in COMMANDS], watches=())
    engine.executor.submit(Job(1, 1, batch.data))
    ((status, replies),) = decode_effects(engine.executor.run(engine.now_ms).data[8:]).outcomes[0].replies
    for reply in decode_list(replies) if status == Status.OK else [replies]:
        parse(reply)


def usages() -> list[bytes]:
    """Return every command as its usage describes it, without options and with each of them."""
    found = [b"zadd  1 a", b"incrby number 1", b"zlexcount zset - (b", b"xadd stream maxlen ~ 1 limit 1 9-* f v"]
    found += [b"geosearch geo fromlonlat 1 1 bybox 99 1 km count 1", b"xgroup setid stream g 1 entriesread 1"]
    for command in COMMANDS.values():
        key = {"sorted-set": "zset", "generic": "list", "bitmap": "string"}.get(command.group, command.group)
        names = {"key": key, "source": key, "group": "g", "field": "g", "member": "a", "unit": "km", "path": "$..a"}
        usage = re.sub(r" ?\| ?[^] ]*|…|\.$", "", command.usage.partition(": ")[0])
        for kept in ["", *re.findall(r"\[[^]]*]", usage)]:
            line = re.sub(r"\[[^]]*]|]", "", usage.replace(kept, kept[1:-1]))
            found.append(" ".join(word if word.isupper() else names.get(word, "1") for word in line.split()).encode())
    return found


def merge_sketch(data: bytes) -> None:
    engine = new_engine(["set", "k", data])
    for command in ("pfcount k", "pfadd k a", "pfmerge other k"):
        call(engine, command)


def set_document(data: bytes) -> None:
    """Store a document. One that is accepted must read as orjson writes it."""
    engine = new_engine()
    call(engine, "json.set", "k", "$", data)
    text = call(engine, "json.get k")
    assert text.count(b"[") + text.count(b"{") > 250 or text == orjson.dumps(orjson.loads(text))    # its depth limit
    call(engine, "json.get k indent - $..*")


def lua(script: str, *seeds: bytes) -> Decoder:
    """Return a target that runs a script with `input`, which is also split at the first line break into `a` and `b`."""
    script = f"local input, a, b = unpack(ARGV) {script}"
    return Decoder(
        lambda data: call(shared_engine(), "eval", script, 0, data, *data.partition(b"\n")[::2]), seeds, (ErrorReply,)
    )


# -- the RDB format ----------------------------------------------------------------------------------------------------


@cache
def values() -> list[bytes]:
    """Return a value of each kind without its footer: those that DUMP writes, and those that only Redis does."""
    engine, cells, deadline = new_engine(*STATE), listpack("a", 1, "b", 2), struct.pack("<Q", 2 * 10**12)
    ziplist = string(struct.pack("<IIH", 23, 18, 4) + b"\0\1a\3\xf2\2\1b\3\xc0\7\1\xff")
    return [
        *(call(engine, "dump", key.value)[:-10] for key in call(engine, "keys *")),
        *(kind + cells for kind in (b"\x10", b"\x11", b"\x12\1\2", b"\x14")),
        *(kind + ziplist for kind in (b"\x0a", b"\x0c", b"\x0d", b"\x0e\1")),
        b"\0" + zeros(2), b"\3\1\1a\0011", b"\x09" + string(b"\1\1f\1\0v\xff"),
        b"\x0b" + string(struct.pack("<IIhh", 2, 2, -1, 7)), b"\x16\1\1f\1v" + deadline,
        b"\x19" + deadline + listpack("f", "v", 2 * 10**12), stream(groups=[group()]),
    ]  # fmt: skip


def restore(data: bytes) -> None:
    """Restore a value. One that is accepted must be readable, and so must its own dump."""
    engine = new_engine()
    call(engine, "restore", "k", 0, payload(data, 80 if data.startswith(b"\x16") else 12))
    call(engine, READS.get(call(engine, "type k"), "get k"))
    if dumped := call(engine, "dump k"):
        assert engine("restore", "copy", 0, dumped) == b"+OK\r\n"


def read_file(data: bytes) -> None:
    list(read_rdb(BytesIO(data + struct.pack("<Q", crc64(data, 0))), verify=True, expired=True))


def files() -> list[bytes]:
    start = b"REDIS0012\xfa\1a\xc0\1\xf5\1f\xf7\1\2\1\5\1m\0\xfe\1\xfb\1\1\xf8\1\xf9\1\xfc" + bytes(8)
    return [start + value[:1] + b"\1k" + value[1:] + b"\xff" for value in values()]


def follow(data: bytes) -> None:
    """Read the reply to PSYNC in pieces, and translate its commands."""
    pieces, translator = [data[at : at + 20] for at in range(0, len(data), 20)], Translator(DatabaseChoice(), 0)

    def receive() -> bytes:
        if not pieces:
            raise EOFError
        return pieces.pop(0)

    link, parser = SyncStream(receive), RespReader(only_commands=True)
    list(link.read_file(link.read_line()))
    while pieces:
        for command, offset in parser.feed(link.poll()):
            translator.translate(command, offset)


def replication_streams() -> list[bytes]:
    lines = (
        "select 1,multi,set k v ex 9,setex k 9 v,msetex 1 k v px 9,expire k 9,move k 2,copy k l db 2,flushdb,"
        "hsetex k ex 9 fields 1 f v,hexpire k 9 nx fields 1 f,xadd k minid ~ 5 limit 9 delref 6 f v,xdelex k ids 1 5,"
        "xclaim k g c 0 5 lastid 5"
    )
    sent = [*map(bytes.split, lines.encode().split(b",")), [b"restore", b"k", b"9", payload(values()[-2])]]
    return [file + encode_command(each) for each in sent for file in (b"\n$1\r\nR", b"$EOF:ab\r\nRab")]


# -- between nodes, and in the log -------------------------------------------------------------------------------------


def requests() -> CommandBatch:
    """Return a batch with a transaction, a denied command and one that blocks."""
    batch, grants = CommandBatch(), Grants("alice")
    grants.replace([(b"a", b"t")], [(b"a", b"t")])
    sink = CallbackSink(Outbox(), reraise, Caller("alice", grants=grants))
    transaction = [f"set k {'v' * 70} ex 9", "get string", "del set", f"rpush list {'v' * 700}", "xdel stream 1-1"]
    flags = ClientFlag.TRACKED | ClientFlag.TRACKS_READS | ClientFlag.RESUMES
    for lines, watched in ((transaction, [(0, b"k", 9)]), (["get z"], None), (["blpop a 0"], None)):
        request_id, sent = sink.expect(lambda *_: None), [line.encode().split() for line in lines]
        batch.add(sink, request_id, sent, flags=flags, client_id=7, label=b"a:1", watches=watched)
    return batch


def execute_frames() -> list[bytes]:
    message = commands.Execute(1, 1, 1, 0, 0, 0, False, requests().data)
    message.scripts = [b"return 1"]
    return [commands.encode_execute(message)[16:]]


def execute(data: bytes) -> list[bytes]:
    """Execute a peer's batch, and return the entries. Nothing may fail once the frame is accepted."""
    try:
        message = commands.decode_execute(1, 0, data)
    except ValueError:
        return []
    engine, entries = new_engine(*STATE), []
    engine.executor.submit(Job(message.origin, 1, message.requests, message.skip))
    while engine.executor.has_jobs:
        if entry := engine.executor.run(engine.now_ms):
            engine.apply(entry)
            entries.append(entry.data[8:])
    return entries


def execute_forwarded(data: bytes) -> None:
    """Execute a batch of another shard's node. Once it is adopted, it must be as valid as a peer's."""
    batch, collector = CommandBatch(), ReplyCollector(Outbox(), Caller(), 1 << 20, True)
    try:
        message = ForwardedBatch.decode(data)
        collector.adopt(batch, message.requests, 1, message.mode is Mode.MAY_BLOCK, message.answered)
    except ValueError:
        return
    frame = commands.encode_execute(commands.Execute(1, 1, 1, 0, message.answered, 0, False, batch.data))[16:]
    commands.decode_execute(1, 0, frame)
    execute(frame)


def apply_effects(data: bytes) -> None:
    """Apply an entry, and pass on its footprints and replies."""
    engine = new_engine(*STATE)
    engine.table.effects.footprints = []
    engine.apply(single_entry(Kind.ENTRY_EFFECTS, data))
    for _, footprint in engine.table.effects.footprints:
        with contextlib.suppress(struct.error):     # like CorruptEntry, it stops the node
            Footprint.decode(footprint)
    for _, _, first, count, replies in split_outcomes(b"".join(engine.table.effects.outcomes), {1}):
        requests().deliver(replies, first, count)


def read_collection(data: bytes) -> None:
    """Dump a collection from its type and head, followed by the keys and values of its pages."""
    head, *records = data[1:].split(SEPARATOR)
    pages = MemoryPages(dict(zip(records[::2], records[1::2], strict=False)))
    RdbWriter(len, pages).write_payload(sum(data[:1]) % 6, head)


def collections() -> list[bytes]:
    found = []
    for key in (b"list", b"zset", b"table", b"stream"):
        table = new_engine(*STATE, *[["rpush", "list", *range(150), "v" * 700]] * (key == b"list")).table
        names = (b"\xff\xffp" + struct.pack(">QQ", number // 9, number % 9) for number in range(27))
        pages = [part for name in names if (page := table.get(name)) for part in (name, page[32:])]
        found.append(table.get(key)[23:24] + SEPARATOR.join([table.get(key)[32:], *pages]))
    return found


def read_history(data: bytes) -> None:
    history = decode_segment(encode_header(0, 9, [memoryview(data)]) + data, 0, 9)
    history.record_at(b"string", 0)
    WatchGroup(b"", b"", notifications=2**63 - 1).catch_up(history, 0, 1 << 20)
    watch = WatchGroup(b"", b"", with_prev=True)
    watch.catch_up(history, 0, 1 << 20)
    list(watches.decode_events(watch.take()))


def histories() -> list[bytes]:
    engine = new_engine("set string a", "sadd set a")
    call(engine, "rename string set")
    return [b"".join(engine.table.history.take(0, 1 << 20)[1])]


DECODERS = {
    "redis commands": Decoder(run_commands, usages, ()),
    "hyperloglog": Decoder(merge_sketch, lambda: [call(new_engine(*STATE), "get hyperloglog")], (ErrorReply,)),
    "cjson": lua("return cjson.encode(cjson.decode(input))", rb'{"a": [-1.5e3, true, null], "\n\ud83d\ude00": {}}'),
    "cmsgpack": lua(
        "cmsgpack.unpack_limit(input, 2, 1) return cmsgpack.pack(cmsgpack.unpack(input))",
        b"\1\x82\xa1a\x93\xc3\xd1\1\2\xca\0\0\0\1\xd9\1b\xdc\0\1\xcc\xff",
    ),
    "struct": lua("return struct.pack(a, struct.unpack(a, b, b:byte()))", b">!4bi3<Hdxsc2\n\1" + bytes(40)),
    "lua pattern": lua("return {b:gsub(a, '%1'), b:gmatch(a)(), b:find(a)}", b"(%a+)%b()[^x-z]-%f[%d].?%1$\nab(c)d1ab"),
    "json": Decoder(set_document, [rb'{"a": [-1.5e3, true, null], "\n\ud83d\ude00": {}, "a": 0.10}'], (ErrorReply,)),
    "json path": Decoder(
        lambda data: call(shared_engine(*STATE), "json.get", "json", data),
        [b"$..a[0,-1]", b"b['a']", b"$.*[1:4:2]", b"""$.a[?(@ >= 2.5 || !(@ =~ "^x" && $.b.a != null))]"""],
        (ErrorReply,),
    ),
    "cbor": Decoder(
        lambda data: list(cbor_as_json(data)), [bytes.fromhex("a2 6162 83 01 20 f93c00 6161 d84d 44 0100feff")],
        INVALID_DATA,
    ),
    "restore": Decoder(restore, values, (ErrorReply,)),
    "function restore": Decoder(
        lambda data: call(new_engine(), "function", "restore", payload(data)), [b"\xf5" + string(LIBRARY)],
        (ErrorReply,),
    ),
    "rdb file": Decoder(read_file, files, (BadImportError,)),
    "replication stream": Decoder(follow, replication_streams, (InvalidResp, Unsupported, EOFError)),
    "redis replies": Decoder(
        lambda data: list(map(RespReader().feed, (data[:9], data[9:]))), [b"*3\r\n:-1\r\n*1\r\n$1\r\na\r\n-E\r\n"],
        (InvalidResp,),
    ),
    "execute": Decoder(execute, execute_frames, ()),
    "forwarded batch": Decoder(
        execute_forwarded, lambda: [ForwardedBatch(Mode.WRITES, requests().data, scripts=[b"return 1"]).encode()], ()
    ),
    "forwarded replies": Decoder(
        lambda data: deliver_replies(requests(), BatchResponse.decode(data).body),
        [BatchResponse(Position(0, 0), Rest.PENDING, struct.pack("<IHBI", 1, 0, 0x40, 4) + b":1\r\n").encode()],
    ),
    "effects": Decoder(apply_effects, lambda: execute(execute_frames()[0])[:1], (CorruptEntry, ValueError)),
    "collection pages": Decoder(read_collection, collections, (CorruptCollection, ValueError)),
    "history file": Decoder(read_history, histories),
}
