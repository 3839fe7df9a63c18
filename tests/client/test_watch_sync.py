"""Watches from synchronous code: several threads, Ctrl-C, forked processes."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from multiprocessing import get_context

import pytest

import fastkv
from fastkv.chaos.local.polling import eventually
from tests.client.relay import (
    Relay,
)


def test_changes_come_by_the_page_and_in_order(node: Relay) -> None:
    with fastkv.connect(node.address) as kv, kv.watch(prefix="k") as changes:
        for i in range(100):
            kv.put("k", str(i))
        assert [next(changes).text for _ in range(100)] == [str(i) for i in range(100)]
        assert changes.revision == node.base + 100
        assert changes.next_page(timeout=0.01) == []
        changes.close()
        assert list(changes) == []
        later = kv.watch(after=98)
    with pytest.raises(fastkv.ClientClosed):
        next(later)
    later.close()


def test_each_change_goes_to_one_of_several_threads(node: Relay) -> None:
    with fastkv.connect(node.address) as kv, ThreadPoolExecutor(4) as pool:
        with kv.watch() as changes:
            taking = [pool.submit(lambda: [change.revision for change in changes]) for _ in range(4)]
            last = kv.put_many({f"k{i}": "v" for i in range(200)}).revision
            eventually(lambda: changes.revision == last)
        taken = [revision for each in taking for revision in each.result()]
        assert sorted(taken) == list(range(node.base + 1, last + 1))


def test_ctrl_c_ends_the_wait_and_the_watch_continues(node: Relay) -> None:
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with fastkv.connect(node.address) as kv, kv.watch() as changes:
            threading.Timer(0.05, os.kill, (os.getpid(), signal.SIGINT)).start()
            with pytest.raises(KeyboardInterrupt):
                next(changes)
            kv.put("k", "v")
            assert next(changes).key == b"k"
    finally:
        signal.signal(signal.SIGINT, before)


def test_parent_and_child_both_resume_after_the_same_change(node: Relay) -> None:
    with fastkv.connect(node.address) as kv, kv.watch() as changes:
        for i in range(3):
            kv.put("k", str(i))
        assert next(changes).text == "0"

        def follow() -> None:
            assert [next(changes).text for _ in range(3)] == ["1", "2", "3"]

        child = get_context("fork").Process(target=follow)
        child.start()
        kv.put("k", "3")
        follow()
        child.join(30)
        assert child.exitcode == 0
