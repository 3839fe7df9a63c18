"""Reads and watches at revisions that only the history's files have, compared with the reference implementation."""

import random
import struct
from dataclasses import replace

import pytest

from fastkv._core.codes import Status
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv._core.state.views.range_view import RangeView
from fastkv._core.state.views.read_view import decode_items
from fastkv.errors import Compacted, CursorExpired
from fastkv.kv import change_history
from fastkv.kv.scan_views import Cursor
from fastkv.node.requests.watches import WatchFilter
from fastkv.wire.client import ScanRequest
from fastkv.wire.watches import decode_events
from tests.kv.history_reads import finish, open_watches, read_key, run_steps
from tests.kv.machine import Harness, delete, put
from tests.reference.state_machine import State
from tests.storage.history import HistoryNode

KEYS = [b"k%02d" % number for number in range(60)]


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A restarted node with many segments, whose views hold only a few records. `states` has each revision."""
    monkeypatch.setattr(change_history, "MIN_VIEW_BYTES", 1)
    rng, reference = random.Random(1), State()
    made = HistoryNode(tmp_path, limit_bytes=4 << 20, buffer_bytes=10_000)
    made.states = {0: []}
    with made:
        for number in range(1200):
            key = rng.choice(KEYS if number < 600 else KEYS[10:])
            entry = put(key, rng.randbytes(1000)) if rng.random() < 0.6 else delete(key)
            made.apply(entry)
            reference.apply_one(*entry)
            made.states[reference.revision] = [(key, record.encode()) for _, key, record in reference.all_records()]
            if number % 50 == 49:
                made.checkpoint()
    with made:
        assert len(list(tmp_path.iterdir())) > 1
        assert made.machine.table.history.compacted == reference.revision
        yield made


def scan_page(node, request):
    past = None
    while True:
        try:
            return node.machine.scanner.scan(request, max_items=7, max_bytes=1 << 20, past=past)
        except WouldBlock as blocked:
            past = blocked.args[0]
            finish(node, lambda done, fail: node.history.collect(past, done, fail))  # noqa: B023


def test_a_key_is_read_at_any_revision(node):
    rng = random.Random(2)
    for _ in range(150):
        key, revision = rng.choice(KEYS), rng.choice(list(node.states))
        record = dict(node.states[revision]).get(key)
        assert read_key(node, key, revision) == ((Status.OK, record) if record else (Status.KEY_NOT_FOUND, b""))


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("revision", [0, 3, 40, 500])
@pytest.mark.integration
def test_a_scan_whose_previous_records_do_not_fit_continues_page_by_page(node, revision, reverse):
    first = request = ScanRequest(revision=revision, reverse=reverse)
    found = []
    while True:
        try:
            page = scan_page(node, request)
        except CursorExpired:       # as the service does
            last = Cursor.decode(request.cursor).last_key
            request = replace(first, end=last) if reverse else replace(first, start=last + b"\0")
            continue
        found += decode_items(page.items)
        if not page.cursor:
            break
        assert page.count
        request = replace(request, cursor=page.cursor)
    assert found == sorted(node.states[revision], reverse=reverse)


@pytest.mark.parametrize("revision", [0, 40, 500])
def test_a_range_is_counted_and_read_within_bounded_memory_while_writes_continue(node, revision):
    reader, data = node.machine.ranges.open(b"", b"", revision), b""
    assert run_steps(node, reader.count_rest()) == len(node.states[revision])
    while not reader.at_end:
        node.apply(put(KEYS[-1], b"changed"))
        data += run_steps(node, reader.read(5))[0]
        assert reader.view.nbytes < 12_000
    items = node.states[revision]
    assert data == b"".join(struct.pack("<II", len(key), len(record)) + key + record for key, record in items)


@pytest.mark.parametrize("later", [None, put(b"quiet", b"new"), delete(b"quiet")], ids=["unchanged", "put", "deleted"])
def test_a_view_of_one_key_visits_the_later_changes_only_if_the_key_has_changed(later):
    node = Harness()
    node.apply(put(b"quiet", b"old"))
    revision = node.machine.revision
    node.apply(*(put(b"busy", b"") for _ in range(30_000)))     # more than one step visits
    if later is not None:
        node.apply(later)
    reader = node.machine.ranges.open(b"quiet", b"quiet\0", revision)
    assert node.machine.history.catch_up(reader.view) == (later is None)
    chunk, count = run_steps(node, reader.read(1))
    assert count == 1
    assert chunk.endswith(b"old")


def count_loads(node):
    loads, load = [], node.files.load
    node.files.load = lambda after, done: loads.append(after) or load(after, done)
    return loads


def test_watches_from_many_revisions_share_one_pass_over_the_files(node):
    newest, loads = node.machine.revision, count_loads(node)
    starts = random.Random(3).sample(range(newest), 50)
    registry, received = open_watches(node, starts)
    while any(calls[-1][1] < newest for calls in received):
        node.run_iteration(registry)
    for start, calls in zip(starts, received, strict=True):
        revisions = [event.revision for _, _, events in calls for event in decode_events(events)]
        assert revisions == list(range(start + 1, newest + 1))
    assert len(loads) <= 2 * len(list(node.path.iterdir()))


def test_a_watch_of_a_quiet_key_reads_no_file(node):
    key, record = node.states[node.machine.revision][0]
    loads = count_loads(node)
    registry, (calls,) = open_watches(node, [int.from_bytes(record[:8], "little")], WatchFilter(key))
    node.run_iteration(registry)
    node.apply(put(key, b"new"))
    node.run_iteration(registry)
    assert [event.revision for _, _, events in calls for event in decode_events(events)] == [node.machine.revision]
    assert not loads


def test_readers_wait_for_changes_that_may_still_arrive_and_then_fail(node):
    node.files.restart(node.machine.revision)
    node.history.is_filling = True
    registry, (calls,) = open_watches(node, [5])
    view, resumed = RangeView(node.machine.table, b"a", b"z", 5), []
    node.history.collect(view, lambda: resumed.append(True), pytest.fail)
    node.run_iteration(registry)
    assert (calls, resumed) == ([(Status.OK, 5, b"")], [])
    node.history.is_filling = False
    node.run_iteration(registry)
    assert (calls[-1], resumed) == ((Status.COMPACTED, node.machine.revision, b""), [True])
    with pytest.raises(Compacted):
        node.history.catch_up(view)


def test_the_revisions_that_a_promotion_skips_are_not_requested_from_peers(tmp_path):
    with HistoryNode(tmp_path) as node:
        node.apply(put(b"a", b"1"))
        node.machine._begin_timeline(1)
        assert node.history.oldest == node.machine.revision > 1
        assert node.gaps == []
        node.history.restart()      # as after a snapshot
        assert node.gaps == [node.machine.revision]
