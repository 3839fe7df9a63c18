"""The synchronous client: the same answers, from any thread, and a thread that always ends."""

import asyncio
import random
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import fastkv
from fastkv._core.codes import Opcode
from fastkv.client.loop_thread import LoopThread
from tests.client.relay import (
    Relay,
    cut,
)


def client_threads() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if thread.name == "fastkv-client"]


def test_the_example_of_the_documentation(node: Relay) -> None:
    with fastkv.connect(node.address) as kv:
        assert kv.put("user:john", "John Doe") == node.base + 1
        assert kv.get("user:john").value == b"John Doe"
        assert kv.put("a", b"1", if_revision=0) == node.base + 2
        with pytest.raises(fastkv.PreconditionFailed):
            kv.put("a", b"1", if_revision=0)
        assert [item.key for item in kv.scan(prefix="user:")] == [b"user:john"]
        assert kv.delete("a") is True
        assert kv.get("a").value is None
        assert kv.status()["leader"]["address"] == node.address
    assert not client_threads()


def test_a_scan_fetches_pages_as_they_are_needed(node: Relay) -> None:
    with fastkv.connect(node.address) as kv:
        kv.put_many({f"k{i:04}": b"v" for i in range(1500)})
        items = kv.scan(prefix="k")
        assert next(items).key == b"k0000"
        assert len(node.received(Opcode.SCAN)) == 1
        assert sum(1 for _ in items) == 1499
        assert len(node.received(Opcode.SCAN)) == 2


def test_many_threads_share_one_client(node: Relay) -> None:
    with fastkv.connect(node.address) as kv, ThreadPoolExecutor(8) as pool:
        revisions = list(pool.map(lambda i: kv.put(f"k{i}", b"v"), range(400)))
        assert sorted(revisions) == list(range(node.base + 1, node.base + 401))
        assert len(node.links) == 1


def test_a_failed_connect_raises_and_leaves_no_thread(node: Relay) -> None:
    node.on[Opcode.HELLO] = cut
    with pytest.raises(fastkv.Unavailable):
        fastkv.connect(node.address, timeout=0.1)
    assert not client_threads()


def test_after_close_calls_and_a_second_close_are_safe(node: Relay) -> None:
    kv = fastkv.connect(node.address)
    items = kv.scan()
    kv.close()
    kv.close()
    with pytest.raises(fastkv.ClientClosed):
        kv.put("k", "v")
    with pytest.raises(fastkv.ClientClosed):
        next(items)


def test_close_ends_a_call_of_another_thread(node: Relay) -> None:
    kv = fastkv.connect(node.address)
    asked = threading.Event()
    node.on[Opcode.GET] = lambda request: asked.set()
    with ThreadPoolExecutor(1) as pool:
        read = pool.submit(kv.get, "k")
        assert asked.wait(5)
        kv.close()
        with pytest.raises(fastkv.ClientClosed):
            read.result()


def test_an_unclosed_client_warns_and_shuts_down(node: Relay) -> None:
    clients = [fastkv.connect(node.address)]
    with pytest.warns(ResourceWarning, match="not closed"):
        clients.clear()
    assert not client_threads()


@pytest.fixture
def heeds_ctrl_c() -> Iterator[None]:
    """A process that a shell has started in the background ignores SIGINT."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("heeds_ctrl_c")
def test_ctrl_c_ends_the_waiting_and_leaves_the_client_usable(node: Relay) -> None:
    with fastkv.connect(node.address) as kv:
        main = threading.main_thread().ident
        assert main is not None
        node.on[Opcode.GET] = lambda request: signal.pthread_kill(main, signal.SIGINT)
        with pytest.raises(KeyboardInterrupt):
            kv.get("k")
        del node.on[Opcode.GET]
        assert kv.put("k", "v") == node.base + 1


@pytest.mark.usefixtures("heeds_ctrl_c")
def test_ctrl_c_ends_a_wait_that_the_signal_does_not_interrupt() -> None:
    finished = threading.Event()

    async def signal_this_thread() -> None:
        await asyncio.sleep(0.1)        # lets the caller block
        signal.pthread_kill(threading.get_ident(), signal.SIGINT)
        await asyncio.sleep(20)
        finished.set()

    thread = LoopThread()
    with pytest.raises(KeyboardInterrupt):
        thread.call(signal_this_thread)
    thread.stop(lambda: asyncio.sleep(0))
    assert not finished.is_set()


def test_a_script_that_ends_without_close_ends(node: Relay) -> None:
    script = f"import fastkv; kv = fastkv.connect({node.address!r}); print(kv.put('k', 'v'))"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout == f"{node.base + 1}\n"
    assert done.stderr == ""


def test_importing_the_package_does_not_load_the_client() -> None:
    script = "import sys, fastkv; print(fastkv.__version__, 'fastkv.client' in sys.modules, 'asyncio' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout.split()[1:] == ["False", "False"]


def test_every_public_name_is_there() -> None:
    for name in fastkv.__all__:
        assert getattr(fastkv, name) is not None
        assert name in dir(fastkv)
    with pytest.raises(AttributeError, match="nothing_like_it"):
        fastkv.nothing_like_it  # noqa: B018


def test_ctrl_c_may_come_at_any_moment(node: Relay) -> None:
    """It ends the call that waits, whatever Python is about to do, and the client works on."""
    rng, interrupted = random.Random(1), 0

    def stop(number: int, frame: object) -> None:
        raise KeyboardInterrupt

    with fastkv.connect(node.address) as kv:
        before = signal.signal(signal.SIGALRM, stop)
        try:
            for _ in range(1500):
                try:
                    signal.setitimer(signal.ITIMER_REAL, rng.uniform(0.00002, 0.0006))
                    kv.get("a")
                    signal.setitimer(signal.ITIMER_REAL, 0)
                except KeyboardInterrupt:
                    interrupted += 1
        finally:
            signal.signal(signal.SIGALRM, before)
        assert interrupted > 100
        assert kv.put("a", "b") == node.base + 1
    assert not client_threads()


@pytest.mark.parametrize("method", ["call", "stop"])
def test_ctrl_c_does_not_leave_the_loop_s_lock_held(method: str) -> None:
    """Python 3.14 can run a signal handler after `with` has taken a lock, and before it would release it."""
    thread = LoopThread()
    thread.call(partial(asyncio.sleep, 0))
    lock = thread._lock

    class InterruptedLock:
        release = lock.release

        def __enter__(self) -> None:
            lock.acquire()
            raise KeyboardInterrupt

        def __exit__(self, *error: object) -> None:
            lock.release()

    thread._lock = InterruptedLock()
    with pytest.raises(KeyboardInterrupt):
        getattr(thread, method)(partial(asyncio.sleep, 0))
    thread._lock = lock
    with ThreadPoolExecutor(1) as other:
        assert other.submit(lock.acquire, blocking=False).result()
        other.submit(lock.release).result()
    thread.stop(partial(asyncio.sleep, 0))
