"""A follower with watches asks for the commit index instead of waiting for the next heartbeat."""

import pytest

from fastkv.node.requests.reads import MAX_COMMIT_POLLS
from fastkv.node.requests.watches import WatchFilter
from fastkv.raft.messages import READ_INDEX, READ_INDEX_REPLY, Message
from tests.kv.machine import put
from tests.node.conftest import Bench
from tests.node.peers import append


def follower_with_uncommitted_put(*, prompt=True, watched=True):
    """Return the follower, and the list to which its watch appends each revision with events."""
    bench, revisions = Bench(("node-1", "node-2", "node-3"), prompt_watches=prompt), []
    bench.follow()
    if watched:
        bench.node.watches.open(
            WatchFilter(b"k"), None, lambda status, revision, events: events and revisions.append(revision), lambda: 0
        )
    append(bench, put(b"k", b"v"))
    bench.log.complete(bench.log.submitted_ticket)
    bench.wakes = 0
    bench.node.durable()
    return bench, revisions


def answer_polls(bench, commit):
    """Answer every ReadIndex request until none follows, and return their number."""
    count = 0
    while True:
        bench.node.run_iteration()
        polls = [message for message in bench.wire.messages() if message.kind == READ_INDEX]
        if not polls:
            return count
        count += len(polls)
        reply = Message(READ_INDEX_REPLY, "node-2", "node-1", 1, index=commit, commit=commit, context=polls[-1].context)
        bench.receive(reply)


def test_an_event_arrives_without_a_heartbeat():
    bench, revisions = follower_with_uncommitted_put()
    assert revisions == []
    assert bench.wakes
    assert answer_polls(bench, commit=1) == 1
    assert revisions == [1]


def test_a_slow_commit_is_polled_only_a_few_times():
    bench, revisions = follower_with_uncommitted_put()
    assert answer_polls(bench, commit=0) == MAX_COMMIT_POLLS
    assert revisions == []


@pytest.mark.parametrize("options", [{"prompt": False}, {"watched": False}])
def test_other_followers_do_not_poll(options):
    bench, _ = follower_with_uncommitted_put(**options)
    assert answer_polls(bench, commit=1) == 0
