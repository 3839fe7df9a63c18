"""The order and the number of the jobs that a `WorkQueue` runs."""

import asyncio
from functools import partial, wraps

from fastkv.service.requests import slices, work_queue
from fastkv.service.requests.work_queue import LARGE_BYTES, Job, WorkQueue


def on_a_loop(test):
    return wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def add(queue, started, kind, number):
    job = Job(kind, partial(started.append, f"{kind}{number}"))
    queue.add(job)
    return job


async def until(condition):
    async with asyncio.timeout(60):
        while not condition():      # noqa: ASYNC110
            await asyncio.sleep(0.001)


@on_a_loop
async def test_each_kind_has_its_own_slots_and_keeps_its_order(monkeypatch):
    monkeypatch.setattr(work_queue, "STALL_S", 1e9)
    queue, started = WorkQueue(2, lambda nbytes: True), []
    jobs = [add(queue, started, "a", number) for number in range(5)]
    add(queue, started, "b", 0)
    await until(lambda: len(started) == 3)
    assert sorted(started) == ["a0", "a1", "b0"]
    queue.remove(jobs[2])
    queue.remove(jobs[0])
    await until(lambda: len(started) == 4)
    assert started[-1] == "a3"


@on_a_loop
async def test_jobs_lose_their_slots_only_if_they_are_not_computing(monkeypatch):
    monkeypatch.setattr(work_queue, "STALL_S", 0)
    monkeypatch.setattr(work_queue, "BUSY_S", 1e6)
    queue, started = WorkQueue(1, lambda nbytes: True), []
    while not slices.is_over():
        pass
    for number in range(2):
        add(queue, started, "a", number)
    await asyncio.sleep(3 * work_queue.POLL_S)
    assert started == ["a0"]
    monkeypatch.setattr(work_queue, "BUSY_S", 0)
    await until(lambda: started == ["a0", "a1"])


@on_a_loop
async def test_only_a_kind_with_large_results_waits_for_memory(monkeypatch):
    monkeypatch.setattr(work_queue, "STALL_S", 1e9)
    has_memory = False
    queue, started = WorkQueue(2, lambda nbytes: has_memory), []
    for kind, nbytes in (("large", LARGE_BYTES), ("small", 100)):
        job = add(queue, started, kind, 0)
        await until(lambda kind=kind: f"{kind}0" in started)
        queue.remove(job, nbytes)
        add(queue, started, kind, 1)
    await until(lambda: "small1" in started)
    assert "large1" not in started
    has_memory = True
    await until(lambda: "large1" in started)


@on_a_loop
async def test_the_queue_of_a_multiplexed_protocol_is_bounded():
    queue = WorkQueue(1, lambda nbytes: True)
    accepted = [queue.submit("a", lambda done: None) for _ in range(work_queue.MAX_WAITING + 2)]
    assert all(accepted[: work_queue.MAX_WAITING])
    assert not accepted[-1]
