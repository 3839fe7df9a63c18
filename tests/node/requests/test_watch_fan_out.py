"""Notifications to thousands of watchers are spread over iterations, and none is lost."""

import random

import pytest

from fastkv._core.codes import Status
from fastkv.node.requests import watches as module
from tests.node.watchers import Node, Watcher


@pytest.mark.integration
def test_each_iteration_notifies_a_limited_number_and_keeps_up_with_writes() -> None:
    node = Node()
    watchers = [Watcher(node) for _ in range(3000)]
    node.watches.advance()
    notified = len(watchers)
    for number in range(40):
        if number < 20:
            node.put(b"%d" % number)
        node.watches.advance()
        before, notified = notified, sum(len(watcher.answers) for watcher in watchers)
        assert notified - before <= 500
    assert not node.watches.has_backlog
    assert all([event.key for event in each.events] == [b"%d" % n for n in range(20)] for each in watchers)


@pytest.mark.parametrize("seed", range(30))
def test_a_watch_has_every_event_up_to_its_last_revision(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "NOTIFICATIONS_PER_ITERATION", 2)
    node, rng = Node(unread_limit=150), random.Random(seed)
    watchers: list[Watcher] = []
    for _ in range(150):
        action = rng.random()
        if action < 0.15:
            watchers.append(Watcher(node))
            watchers[-1].reads = rng.random() < 0.8
        elif action < 0.45:
            node.put(b"key")
        elif action < 0.6:
            node.watches.tick(3)
        elif action < 0.61:
            node.watches.close()
        else:
            node.watches.advance()
    node.watches.stop()
    for watcher in watchers:
        assert watcher.status == Status.WATCH_ENDED
        assert [event.revision for event in watcher.events] == list(range(watcher.begin + 1, watcher.revision + 1))
