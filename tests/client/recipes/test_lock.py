"""Locks at the edges: in forked children, released early, and over the names of others."""

import asyncio
import signal
import threading

import pytest

import fastkv
from tests.client.forks import ended
from tests.framework.cluster import eventually


@pytest.mark.integration
def test_a_forked_child_has_no_lock_of_its_parent_s(address: str) -> None:
    with fastkv.connect(address) as kv, kv.lock("forked") as lock:

        def leave() -> None:
            with pytest.raises(fastkv.LockLost):
                lock.check()
            with pytest.raises(fastkv.LockLost):
                lock.__exit__(None, None, None)
            assert not kv.lock("forked", wait=0).acquire()

        assert ended(leave) == 0
        lock.check()
        assert kv.get(lock.key).revision == lock.token


async def lose(kv: fastkv.AsyncClient, error: Exception | None) -> None:
    """Lose a lock within its block, and then raise an error, or wait for ever."""
    async with kv.lock("revoked", ttl=6) as lock:
        await kv.revoke((await kv.get(lock.key)).lease)
        if error is not None:
            raise error
        await asyncio.Event().wait()


@pytest.mark.integration
async def test_a_lock_that_is_revoked_ends_the_block_and_nothing_else(address: str) -> None:
    async with fastkv.AsyncClient(address) as kv:
        with pytest.raises(fastkv.LockLost):
            await lose(kv, None)
        task = asyncio.current_task()
        assert task is not None
        assert not task.cancelling()
        with pytest.raises(ZeroDivisionError):
            await lose(kv, ZeroDivisionError())


async def test_a_block_continues_after_an_early_release(address: str) -> None:
    async with fastkv.AsyncClient(address) as kv, kv.lock("early") as lock:
        assert lock._limit is not None
        assert lock._limit.when() is not None
        await lock.release()
        assert lock._limit.when() is None           # nothing ends the block any more
        async with kv.lock("early", wait=0):
            assert not lock.left


async def test_a_cancelled_waiter_leaves_the_queue(address: str) -> None:
    line = "fastkv/lock/cancelled#line/"
    async with fastkv.AsyncClient(address) as kv, kv.lock("cancelled"), kv.watch(prefix=line) as changes:
        waiting = asyncio.create_task(kv.lock("cancelled").acquire())
        assert (await anext(changes)).kind == "put"
        waiting.cancel()
        assert (await anext(changes)).kind == "delete"
        await asyncio.wait((waiting,))
        assert waiting.cancelled()


async def test_lock_names_do_not_overlap(address: str) -> None:
    async with fastkv.AsyncClient(address) as kv:
        async with kv.lock("a"), kv.lock("a#held/0"), kv.lock("a%23held/0"), kv.lock(b"a/\xff"), kv.semaphore("a", 1):
            assert len([item async for item in kv.scan("fastkv/lock/a")]) == 4
        with pytest.raises(ValueError, match="name must not be empty"):
            kv.lock("")
        with pytest.raises(ValueError, match="places must be at least 1"):
            kv.semaphore("a", 0)


def test_ctrl_c_on_entering_a_block_leaves_the_queue(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fastkv.client.recipes.blocking.CLEANUP_TIMEOUT_S", 60)
    main, queue = threading.get_ident(), "fastkv/lock/interrupted#line/"
    with fastkv.connect(address) as holder, holder.lock("interrupted", ttl=60):

        def interrupt() -> None:
            eventually(lambda: list(holder.scan(prefix=queue)), within_s=60, what="a waiter")
            signal.pthread_kill(main, signal.SIGINT)

        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        interrupter = threading.Thread(target=interrupt)
        interrupter.start()
        try:
            with pytest.raises(KeyboardInterrupt), fastkv.connect(address) as kv, kv.lock("interrupted", ttl=60):
                pytest.fail("the lock is held by another client")
        finally:
            interrupter.join()
            signal.signal(signal.SIGINT, before)
        assert not list(holder.scan(prefix=queue))
