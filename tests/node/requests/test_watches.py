"""Watches deliver every change once, in order and in whole revisions, or end with the revision to resume after."""

import random
from itertools import pairwise

import pytest

from fastkv._core.codes import Kind, Status
from fastkv._core.log.command import encode_command
from fastkv.model.shard_map import Shard, ShardRecord
from fastkv.node.requests import watches as module
from fastkv.node.requests.watches import WatchFilter
from tests.kv.machine import segment
from tests.marks import expect_mark
from tests.node.conftest import Bench
from tests.node.watchers import ALL, Node, Watcher


@pytest.mark.parametrize("seed", range(8))
def test_every_change_arrives_once_and_in_order_across_resumptions(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CATCH_UP_CHUNK_BYTES", 150)
    monkeypatch.setattr(module, "CATCH_UP_CHUNKS_PER_ITERATION", 3)
    rng = random.Random(seed)
    node = Node(unread_limit=250)
    keys = [b"a", b"b", b"ba", b"bb", b"c"]
    interests = [
        ALL, WatchFilter(b"b"), WatchFilter(b"b", b"c"), WatchFilter(b"a", b"bb", True),
        WatchFilter(b"b", b"", causes=2), WatchFilter(b"b\0", b"bb"),
    ]
    watchers: list[Watcher] = []
    ended = 0
    for _ in range(400):
        what = rng.random()
        if what < 0.5:
            node.put(*rng.sample(keys, rng.randint(1, 3)))
        elif what < 0.6:
            node.apply(Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, rng.choice(keys)))
        elif what < 0.7:
            after = rng.choice([None, rng.randint(0, node.reference.revision)])
            watchers.append(Watcher(node, rng.choice(interests), after))
        elif what < 0.75 and watchers:
            watcher = rng.choice(watchers)
            watcher.reads, watcher.unread = not watcher.reads, 0
        elif what < 0.8:
            node.watches.tick()
        else:
            node.watches.advance()
        for watcher in [one for one in watchers if one.status != Status.OK]:
            assert watcher.status == Status.WATCH_ENDED
            watcher.check()
            watchers.remove(watcher)
            watchers.append(Watcher(node, watcher.wanted, watcher.revision))
            ended += 1
    for watcher in watchers:
        watcher.reads, watcher.unread = True, 0
    node.watches.advance()
    while node.watches.has_backlog:
        node.watches.advance()
    for _ in range(10):
        node.watches.tick()
    for watcher in watchers:
        assert watcher.revision == node.reference.revision or watcher.status != Status.OK
        watcher.check()
    assert ended == node.watches.dropped_count


def test_a_watch_catches_up_over_revisions_without_events() -> None:
    node = Node()
    node.put(b"a")
    node.apply(Kind.ENTRY_ADVANCE_REVISION, encode_command(Kind.ENTRY_ADVANCE_REVISION, b"", (1).to_bytes(8, "little")))
    watcher = Watcher(node, after=0)
    node.watches.advance()
    assert not node.watches.has_backlog
    node.put(b"b")
    node.watches.advance()
    assert [event.revision for event in watcher.events] == [1, 3]


def test_a_slow_watcher_loses_only_its_own_watch() -> None:
    node = Node(unread_limit=150)
    slow, quick = Watcher(node), Watcher(node)
    slow.reads = False
    node.watches.advance()
    for _ in range(10):
        node.put(b"k", value=b"v" * 50)
        node.watches.advance()
    assert (slow.status, len(slow.events), slow.revision) == (Status.WATCH_ENDED, 2, 2)
    assert (quick.status, len(quick.events)) == (Status.OK, 10)
    assert (len(node.watches), node.watches.dropped_count) == (1, 1)


def test_a_blocked_watcher_that_is_catching_up_causes_no_iterations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CATCH_UP_CHUNK_BYTES", 100)
    node = Node()
    for _ in range(20):
        node.put(b"k")
    watcher = Watcher(node, after=0)
    watcher.reads = False
    node.watches.advance()
    heard = len(watcher.events)
    assert 0 < heard < 20
    assert not node.watches.has_backlog, "the node would turn for nothing until it reads"
    watcher.reads, watcher.unread = True, 0
    node.watches.advance()
    assert len(watcher.events) == 20


def test_a_watch_that_is_dropped_while_catching_up_resumes_before_the_unsent_events() -> None:
    node = Node(unread_limit=100)
    node.put(b"k")
    watcher = Watcher(node, after=0)
    watcher.unread = 101
    node.watches.advance()
    assert watcher.answers == [(Status.OK, 0), (Status.WATCH_ENDED, 0)]


def test_one_large_revision_does_not_count_against_the_unread_limit() -> None:
    node = Node(unread_limit=150)
    watcher = Watcher(node)
    watcher.reads = False
    node.watches.advance()
    for size in 1000, 1, 1000, 1:
        node.put(b"k", value=b"v" * size)
        node.watches.advance()
    assert (watcher.status, len(watcher.events)) == (Status.WATCH_ENDED, 3)


def test_progress_before_a_shutdown_follows_the_queued_events(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "NOTIFICATIONS_PER_ITERATION", 1)
    node = Node()
    watchers = [Watcher(node, WatchFilter(b"k")) for _ in range(3)]
    node.watches.advance()
    for key in b"k", b"other":
        node.put(key)
        node.watches.advance()
    node.watches.send_progress()
    assert [(len(watcher.events), watcher.revision) for watcher in watchers] == [(1, 2)] * 3


def test_progress_notifications_are_timely_and_follow_all_events() -> None:
    node = Node(progress_ticks=10)
    watcher = Watcher(node, WatchFilter(b"mine"))
    node.watches.advance()
    for _ in range(50):
        node.put(b"other")
        node.watches.advance()
        node.watches.tick()
    revisions = [revision for _, revision in watcher.answers]
    assert watcher.events == []
    assert all(0 < later - earlier <= 10 for earlier, later in pairwise(revisions))
    assert revisions[-1] > 40


def test_many_idle_watches_get_timely_progress_in_small_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "NOTIFICATIONS_PER_ITERATION", 5)
    node = Node(progress_ticks=100)
    watchers = [Watcher(node, WatchFilter(b"mine")) for _ in range(5 * module.PROGRESS_TURNS)]
    node.watches.advance()
    for _ in range(300):
        node.put(b"other")
        node.watches.advance()
        node.watches.tick()
        assert not node.watches.has_backlog
    for watcher in watchers:
        revisions = [*(revision for _, revision in watcher.answers), 300]
        assert max(later - earlier for earlier, later in pairwise(revisions)) <= 100
        assert len(watcher.answers) <= 5


def test_nothing_follows_a_cancel_even_in_the_middle_of_an_iteration() -> None:
    node = Node()
    first, second, third = Watcher(node), Watcher(node), Watcher(node, WatchFilter(b"k"))
    node.watches.advance()
    told: list[int] = []

    def cancel() -> None:
        told.extend(len(one.answers) for one in (second, third) if len(told) < 2)
        for one in second, third:
            assert one.watch is not None
            node.watches.cancel(one.watch)
            node.watches.cancel(one.watch)

    first.on_told = cancel
    node.put(b"k")
    node.watches.advance()
    for _ in range(20):
        node.watches.tick()
    node.watches.close()
    assert (len(first.events), first.status) == (1, Status.WATCH_ENDED)
    assert [len(one.answers) for one in (second, third)] == told[:2]


def test_a_snapshot_ends_watches_after_their_last_revision() -> None:
    node = Node()
    watcher, behind = Watcher(node, WatchFilter(b"mine")), Watcher(node)
    node.watches.advance()
    for _ in range(3):
        node.put(b"other")
        node.watches.advance()
    node.put(b"mine")               # applied, and not told yet
    node.install()
    assert watcher.answers[-1] == (Status.WATCH_ENDED, 3)
    assert behind.answers[-1] == (Status.WATCH_ENDED, 3)
    assert len(node.watches) == 0
    assert Watcher(node, after=3).answers == [(Status.COMPACTED, 4)], "another node may know more"
    again = Watcher(node, after=4)
    node.put(b"mine")
    node.watches.advance()
    assert again.heard() == [(1, 5, b"mine")]


def test_a_watch_cannot_begin_outside_the_history() -> None:
    node = Node(limit=1)
    node.put(b"k")
    assert Watcher(node, after=2).answers == [(Status.FUTURE_REVISION, 1)]
    Watcher(node)
    assert Watcher(node).answers == [(Status.TOO_MANY_WATCHES, 0)]


@expect_mark("history compacted during a catch-up")
def test_compaction_during_catch_up_ends_the_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CATCH_UP_CHUNK_BYTES", 1)
    monkeypatch.setattr(module, "CATCH_UP_CHUNKS_PER_ITERATION", 1)
    node = Node()
    for _ in range(5):
        node.put(b"k")
    watcher = Watcher(node, after=0)
    node.watches.advance()
    node.machine.table.history.trim(0, 0)
    node.watches.advance()
    assert watcher.answers == [(Status.OK, 0), (Status.OK, 1), (Status.COMPACTED, 5)]


def test_thousands_of_watchers_cost_only_when_a_change_matches() -> None:
    node = Node()
    watchers = [Watcher(node, WatchFilter(b"key-%d" % (number % 5_000))) for number in range(10_000)]
    node.watches.advance()
    while node.watches.has_backlog:
        node.watches.advance()
    looked_at = sum(watcher.calls for watcher in watchers)
    for _ in range(100):
        node.put(b"key-7")
        node.watches.advance()
    assert sum(watcher.calls for watcher in watchers) - looked_at == 200
    assert sum(len(watcher.events) for watcher in watchers) == 200


def test_thousands_of_watchers_that_resume_together_share_an_iteration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CATCH_UP_CHUNK_BYTES", 1000)
    node = Node()
    for _ in range(100):
        node.put(b"k")
    watchers = [Watcher(node, after=0) for _ in range(200)]
    iterations = 1
    node.watches.advance()
    while node.watches.has_backlog:
        before = sum(len(watcher.answers) for watcher in watchers)
        node.watches.advance()
        assert sum(len(watcher.answers) for watcher in watchers) - before <= module.CATCH_UP_CHUNKS_PER_ITERATION
        iterations += 1
    assert iterations > 50
    assert all(len(watcher.events) == 100 for watcher in watchers)


def test_an_isolated_node_ends_its_watches_so_that_clients_move(three: Bench) -> None:
    told: list[tuple[int, int, bytes]] = []
    three.follow()
    three.node.watches.open(WatchFilter(b"", b""), None, lambda *said: told.append(said), lambda: 0)
    three.ticks(three.node.parts.parameters.leader_wait_ticks)
    assert told == [(Status.OK, 0, b"")]
    three.ticks(1000)
    assert told[-1][0] == Status.WATCH_ENDED
    assert len(three.node.watches) == 0


# -- large revisions ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_synced", [True, False])
def test_an_omitted_previous_value_ends_only_the_watches_that_want_it(is_synced: bool) -> None:
    node = Node()
    node.machine.table.max_prev_bytes = 1
    filters = [ALL, WatchFilter(b"a", with_prev=True), WatchFilter(b"", b"", with_prev=True)]
    watchers = [Watcher(node, wanted) for wanted in filters] if is_synced else []
    node.watches.advance()
    node.put(b"a", b"b", value=b"first")
    node.put(b"a", b"b", value=b"second")       # the history keeps the previous value of only `a`
    node.put(b"a", value=b"third")
    without_prev, of_kept_key, of_omitted_key = watchers or [Watcher(node, wanted, 0) for wanted in filters]
    for _ in range(3):
        node.watches.advance()
    for watcher in (without_prev, of_kept_key):
        assert (watcher.status, watcher.revision) == (Status.OK, 3)
        watcher.check()
    assert of_omitted_key.answers[-1] == (Status.COMPACTED, 2)
    assert [event.revision for event in of_omitted_key.events] == [1, 1], "no part of that revision is delivered"
    resumed = Watcher(node, filters[2], 2)
    node.watches.advance()
    assert [event.key for event in resumed.events] == [b"a"]


def test_many_filters_do_not_each_hold_a_copy_of_a_large_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_COLLECTED_BYTES", 3 << 20)
    node = Node(unread_limit=1 << 30)
    watchers = [Watcher(node, WatchFilter(b"", b"z%d" % number)) for number in range(60)]
    node.watches.advance()
    node.put(b"before")
    node.watches.advance()
    node.put(b"large", value=bytes(1 << 20))
    node.put(b"after")
    served = 0
    while served < len(watchers):
        node.watches.advance()
        before, served = served, sum(len(watcher.events) >= 2 for watcher in watchers)
        assert 0 < served - before < 12
    node.put(b"last")
    for _ in range(10):
        node.watches.advance()
    for watcher in watchers:
        assert (watcher.status, watcher.revision) == (Status.OK, 4)
        watcher.check()


def test_a_quiet_watch_on_a_moved_slot_ends_with_the_current_revision() -> None:
    """The history of the new shard may start after the watch's last notification."""
    node = Node()
    watcher = Watcher(node, WatchFilter(b"{a}"))
    for _ in range(3):
        node.watches.advance()
        node.put(b"other")
    node.watches.advance()
    index = node.machine.applied_index + 1
    body = bytes(8) + ShardRecord("", "", Shard("a", 1), sweeping=True).encode()       # replaces version 0
    node.machine.apply(segment(index, (Kind.ENTRY_SHARDS, body)), index, index, None)
    ends = []
    watcher.watch.notify = lambda status, revision, _: ends.append((status, revision))
    node.watches.end_moved()
    assert ends == [(Status.MOVED, 3)]


def test_a_learner_that_is_cut_off_ends_its_watches() -> None:
    learner = Bench(("node-2", "node-3", "node-4"))
    learner.follow()
    statuses: list[int] = []
    learner.node.watches.open(ALL, None, lambda status, revision, events: statuses.append(status), lambda: 0)
    for _ in range(100):
        learner.follow()
        learner.ticks(1)
    assert set(statuses) == {Status.OK}
    learner.ticks(200)
    assert not learner.node.leader
    assert statuses[-1] == Status.WATCH_ENDED
