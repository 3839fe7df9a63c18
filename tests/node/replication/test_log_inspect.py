"""Human-readable pages of the log."""

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command, encode_session
from fastkv._core.log.entry import BatchBuilder
from fastkv.model.raft_log_types import Segment
from fastkv.node.replication.log_inspect import describe_entries, page_start_index
from tests.node.conftest import Bench


def test_page_start() -> None:
    assert page_start_index(0, 20, 0, 100) == 81
    assert page_start_index(0, 20, 0, 5) == 1
    assert page_start_index(0, 20, 95, 100) == 96
    assert page_start_index(7, 20, 0, 100) == 7
    assert page_start_index(7, 20, 50, 100) == 51
    assert page_start_index(101, 20, 0, 100) == 101


def test_description_of_each_entry_kind() -> None:
    builder = BatchBuilder()
    for kind, body in (
        (Kind.NOOP, b""),
        (Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"color", b"blue")),
        (Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"\xff", b"", compare=6)),
        (Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, "größe".encode(), db=3)),
        (Kind.ENTRY_SESSION, encode_session(100)),
    ):
        builder.append(kind, body)
    lines = describe_entries([Segment(10, 5, builder.take())])
    assert [(line["index"], line["term"], line["kind"]) for line in lines] == [
        (10, 5, "noop"), (11, 5, "put"), (12, 5, "put"), (13, 5, "delete"), (14, 5, "session"),
    ]  # fmt: skip
    assert lines[0] == {"index": 10, "term": 5, "kind": "noop", "bytes": 0}
    assert (lines[1]["key"], lines[1]["value_bytes"], "if_revision" in lines[1]) == ("color", 4, False)
    assert (lines[2]["key_base64"], lines[2]["value_bytes"], lines[2]["if_revision"]) == ("/w==", 0, 6)
    assert (lines[3]["key"], lines[3]["db"], "db" in lines[1]) == ("größe", 3, False)


def test_a_page_continues_from_the_disk_into_memory(single: Bench) -> None:
    single.lead()
    for key in b"a", b"b", b"c":
        single.put(key)
        single.sync()
        single.sync()
    single.put(b"newest")
    single.node.run_iteration()
    log = single.node.raft.log
    log.evict(log.last_index - 1)
    indexes = [line["index"] for line in describe_entries(single.node.entries(1, 1 << 20, 100))]
    assert indexes == list(range(1, log.last_index + 1))
    assert len(describe_entries(single.node.entries(1, 1 << 20, 2))) == 2
