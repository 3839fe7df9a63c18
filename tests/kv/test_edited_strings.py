"""Watches, historical reads, views and the state hash see whole values, although edits change records in place."""

import random
import struct
import tracemalloc

import pytest

from fastkv._core.codes import Kind, Status
from fastkv._core.log.command import encode_command
from fastkv._core.state.state_hash import hash_of
from fastkv._core.state.views import range_view
from fastkv.node.requests import watches
from fastkv.node.requests.watches import WatchFilter
from fastkv.wire.watches import decode_events
from tests.core.redis.local import LIMITS, LocalEngine
from tests.core.redis.long_strings import KEYS, LONG, random_command
from tests.kv.history_reads import open_watches, read_key, run_steps
from tests.kv.machine import Harness
from tests.seeds import seeds
from tests.storage.history import HistoryNode

EVERYTHING = WatchFilter(b"", b"", with_prev=True)


class Source:
    """A leader whose entries `node` applies as edits. `whole` is a node of release 0.5, which applies whole writes."""

    def __init__(self, node):
        self.node, self.whole, self.leader = node, Harness(), LocalEngine()
        self.leader.on_entry = lambda batch: self.apply(*batch.entries()[0])
        node.table.set_limits(LIMITS)

    def apply(self, kind, body):
        for node in (self.node, self.whole):
            node.apply((kind, body))

    def run(self, rng, count):
        for _ in range(count):
            if rng.random() < 0.2:
                self.leader.multi(*(random_command(rng) for _ in range(4)))
            else:
                self.leader(*random_command(rng))

    def records_at(self, revision):
        found = {key.encode(): self.whole.table.get_as_of(key.encode(), revision)[2] for key in KEYS}
        return {key: record for key, record in found.items() if record}


def events_in(calls):
    assert {status for status, _, _ in calls} == {Status.OK}
    return [event for _, _, events in calls for event in decode_events(events)]


def expected_events(source, after):
    registry, (calls,) = open_watches(source.whole, [after], EVERYTHING)
    while calls[-1][1] < source.whole.machine.revision:
        registry.advance()
    return events_in(calls)


def check_reads(source, rng):
    node = source.node
    for revision in rng.sample(range(node.machine.revision), 15):
        records, key = source.records_at(revision), rng.choice(KEYS).encode()
        assert read_key(node, key, revision)[1] == records.get(key, b"")
        reader, data = node.machine.ranges.open(b"", b"", revision), b""
        while not reader.at_end:
            data += run_steps(node, reader.read())[0]
        node.machine.ranges.release(reader, keep=False)
        assert data == b"".join(struct.pack("<II", 1, len(record)) + key + record for key, record in records.items())


@pytest.mark.parametrize("seed", seeds(20, quick=2))
def test_watches_and_reads_get_whole_values_from_memory(seed):
    rng, source = random.Random(seed), Source(Harness())
    node = source.node
    registry, (synced,) = open_watches(node, [0], EVERYTHING)
    for number in range(40):
        source.run(rng, rng.randrange(12))
        registry.advance()
        if number % 9 == 0:
            node.checkpoint()
    assert node.table.history.nbytes < source.whole.table.history.nbytes / 2
    registry, (late,) = open_watches(node, [7], EVERYTHING)
    while late[-1][1] < node.machine.revision:
        registry.advance()
    assert events_in(synced) == expected_events(source, 0)
    assert events_in(late) == expected_events(source, 7)
    check_reads(source, rng)


@pytest.mark.parametrize("seed", seeds(20, quick=2))
def test_watches_and_reads_get_whole_values_from_files_after_a_restart(seed, tmp_path):
    rng, node = random.Random(seed), HistoryNode(tmp_path, limit_bytes=16 << 20, buffer_bytes=30_000)
    with node:
        source = Source(node)
        for _ in range(5):
            source.run(rng, 50)
            node.checkpoint()
    with node:
        node.table.set_limits(LIMITS)
        source.run(rng, 20)
        starts = [0, node.machine.revision // 2]
        registry, received = open_watches(node, starts, EVERYTHING)
        while any(calls[-1][0] == Status.OK and calls[-1][1] < node.machine.revision for calls in received):
            node.run_iteration(registry)
        assert [events_in(calls) for calls in received] == [expected_events(source, start) for start in starts]
        check_reads(source, rng)


@pytest.fixture
def source():
    """A source whose string `a` has been written at revision 1, and edited at revision 2."""
    made = Source(Harness())
    made.leader("set", "a", bytes(LONG))
    made.leader("setbit a 7 1")
    return made


def test_a_view_keeps_the_value_that_it_was_opened_on(source):
    before = source.node.contents()
    with source.node.machine.scanner.open_view() as view:
        source.leader("setrange a 100 changed")
        source.leader("append a more")
        assert list(view.items()) == before
    assert source.node.contents() == source.whole.contents()


def test_a_checkpoint_has_the_hash_of_its_contents(source):
    source.node.checkpoint()
    source.leader("append a more")
    source.node.checkpoint()
    stored = hash_of(source.node.contents(), source.node.table.system_records())
    assert source.node.store.meta.state_hash == stored == source.whole.machine.state_hash


@pytest.mark.parametrize(
    "entry",
    [
        (Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"a", b"short")),
        (Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, b"a")),
        (Kind.ENTRY_DELETE_RANGE, encode_command(Kind.ENTRY_DELETE_RANGE, b"a", b"z")),
    ],
    ids=["put", "delete", "range"],
)
def test_another_api_can_replace_a_string_whose_digest_is_outdated(source, entry):
    source.apply(*entry)
    assert source.node.table.revision == 3
    assert source.node.machine.state_hash == source.whole.machine.state_hash


def native_append(data):
    return Kind.ENTRY_APPEND, encode_command(Kind.ENTRY_APPEND, b"a", struct.pack("<I", 1 << 20) + data)


def test_a_native_append_is_an_edit(source):
    node, history_bytes = source.node, source.node.table.history.nbytes
    for number in range(20):
        source.apply(*native_append(b"%d" % number))
        if number == 10:
            assert node.table.history.nbytes - history_bytes < LONG
            node.checkpoint()
    assert node.table.revision == 22
    assert node.contents() == source.whole.contents()
    assert node.machine.state_hash == source.whole.machine.state_hash
    registry, (calls,) = open_watches(node, [1], EVERYTHING)
    while calls[-1][1] < node.machine.revision:
        registry.advance()
    assert events_in(calls) == expected_events(source, 1)


def test_hashes_are_sampled_less_often_while_long_strings_are_edited():
    source = Source(Harness())
    source.leader("set", "a", bytes(600 << 10))
    source.leader.apply = lambda entry: source.leader.table.apply(entry, 0, 1, 1)
    for _ in range(260):
        source.leader("append a x")
    points = source.node.table.hash_points()
    assert [index for index, _ in points] == [256]
    assert points[0] in source.whole.table.hash_points()


def test_a_reader_is_told_if_a_large_deletion_has_omitted_the_value_that_an_edit_needs(source):
    node = source.node
    node.table.max_prev_bytes = 0
    source.leader("del a")
    assert node.table.get_as_of(b"a", 1)[0] == Status.COMPACTED
    view = range_view.RangeView(node.table, b"a", b"z", 1)
    view.catch_up(node.table.history, node.table.revision)
    assert view.omitted_at == 3
    registry, (calls,) = open_watches(node, [1])
    registry.advance()
    assert calls[-1] == (Status.COMPACTED, 3, b"")


def test_a_watch_keeps_few_values_while_it_catches_up_from_files(tmp_path, monkeypatch):
    monkeypatch.setattr(watches, "EDITED_VALUES_BYTES", 1)
    with HistoryNode(tmp_path) as node:
        source, keys = Source(node), [f"k{number}" for number in range(30)]
        source.leader("mset", *(word for key in keys for word in (key, bytes(4 * LONG))))
        for key in keys:
            source.leader.multi(["append", key, "x"], ["append", keys[0], "y"])
        node.checkpoint()
    with node:
        registry, revisions = open_watches(node, [])[0], [1]
        registry.open(EVERYTHING, 1, lambda status, revision, events: revisions.append(revision), lambda: 0)
        tracemalloc.start()
        while revisions[-1] < node.machine.revision:
            node.run_iteration(registry)
        kept_bytes = tracemalloc.get_traced_memory()[0]
        tracemalloc.stop()
    assert kept_bytes < sum(path.stat().st_size for path in tmp_path.iterdir()) + 10 * 4 * LONG
