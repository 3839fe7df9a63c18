"""Recipes hold what they promise over paused and killed processes, and over a change of leaders."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from queue import SimpleQueue
from threading import Event
from typing import Any

import pytest

import fastkv
from tests.e2e.lock_holder import LOCK, PLACES, SEMAPHORE
from tests.framework.cluster import FAST_ELECTIONS, Cluster, eventually, paused, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

HOLDERS = 4
TTL_S = 4
"""For a lease that a test lets expire: its holder must be able to renew it on a busy machine until then."""
PAGE = (Path(__file__).parents[2] / "docs" / "recipes.md").read_text()
PROGRAMS = re.findall(r"```python\n(.*?)```", PAGE, flags=re.DOTALL)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster"), extra=FAST_ELECTIONS) as started:
        yield started


def connect(cluster: Cluster) -> fastkv.Client:
    """Connect with a timeout that outlasts any election."""
    return fastkv.connect(cluster.endpoints, timeout=60)


@contextmanager
def holders(cluster: Cluster, directory: Path) -> Iterator[dict[int, subprocess.Popen[bytes]]]:
    """Processes that take the lock again and again, by process id; what they print is in a file for each."""
    command = [sys.executable, "-m", "tests.e2e.lock_holder", cluster.endpoints]
    processes = {}
    try:
        for number in range(HOLDERS):
            with (directory / f"holder-{number}").open("wb") as said:
                process = subprocess.Popen(command, stdout=said)
            processes[process.pid] = process
        yield processes
    finally:
        for process in processes.values():
            process.kill()
            process.wait()


def until_another_holds(kv: fastkv.Client, held: fastkv.Item) -> fastkv.Item:
    """Wait until somebody has the lock who got it later than the holder of `held`; return that one's key."""
    with kv.watch(held.key, after=held.revision) as changes:
        for change in changes:
            if change.kind == "put":
                return change.item
    raise AssertionError("the watch has ended")


def process_of(held: fastkv.Item) -> int:
    """The process that holds the lock: the key's value names it."""
    assert held.text is not None
    return int(held.text.rpartition(":")[2])


@pytest.mark.sample
def test_a_lock_or_slot_never_has_two_holders(cluster: Cluster, tmp_path: Path) -> None:
    with connect(cluster) as kv, holders(cluster, tmp_path) as processes:
        key = f"fastkv/lock/{LOCK}#held/0"
        held = until_another_holds(kv, fastkv.Item(key.encode(), None))

        for _ in range(2):
            paused = process_of(held)
            os.kill(paused, signal.SIGSTOP)
            held = until_another_holds(kv, kv.get(key) or held)
            while process_of(held) == paused:           # it has been faster, and taken the lock once more
                held = until_another_holds(kv, held)
            os.kill(paused, signal.SIGCONT)

        killed = process_of(held)
        processes[killed].kill()
        while process_of(held) == killed:
            held = until_another_holds(kv, held)

        leader = cluster.leader()
        leader.kill()
        for _ in range(10):
            held = until_another_holds(kv, held)
        leader.start()

        kv.put("stop", "")
        statuses = {pid: process.wait(timeout=60) for pid, process in processes.items()}
        assert {pid for pid, status in statuses.items() if status} == {killed}
        counts = {item.key.decode().removeprefix("count/"): int(item.value or 0) for item in kv.scan("count/")}
        eventually(
            lambda: not [*kv.scan("fastkv/lock/"), *kv.scan("fastkv/semaphore/")],
            within_s=60, what="the killed holder's leases to expire",
        )  # fmt: skip

    holds: list[dict[str, Any]] = []
    for path in tmp_path.glob("holder-*"):
        with suppress(ValueError):                      # the killed one's last line may be cut
            holds += [json.loads(line) for line in path.read_text().splitlines()]
    places = {f"fastkv/lock/{LOCK}#held/0", *(f"fastkv/semaphore/{SEMAPHORE}#held/{n}" for n in range(PLACES))}
    assert {hold["place"] for hold in holds if "place" in hold} == counts.keys() == places
    for place, count in counts.items():
        here = sorted((hold for hold in holds if hold.get("place") == place), key=lambda hold: hold["token"])
        assert all(hold["added"] or hold["lost"] or hold["added"] is None for hold in here)
        sure = [hold for hold in here if hold["from"] < hold["to"]]     # one may be paused before it can be sure
        for earlier, later in pairwise(sure):
            assert earlier["token"] < later["token"]
            assert earlier["to"] <= later["from"], "two had the place at once"
        done = sum(hold["added"] is True for hold in here)
        in_doubt = 1 + sum(hold["added"] is None for hold in here)  # the killed one may have added, and not said so
        assert done <= count <= done + in_doubt


ASLEEP = """
import asyncio, sys, fastkv
endpoints, what, deed = sys.argv[1:]
async def main():
    async with fastkv.AsyncClient(endpoints, timeout=60) as kv, eval(what):
        print("held", flush=True)
        await asyncio.Event().wait()
try:
    if deed == "async":
        asyncio.run(main())
    with fastkv.connect(endpoints, timeout=60) as kv, eval(what) as held:
        print("held", flush=True)
        sys.stdin.readline()
        exec(deed)
        print("acts", flush=True)
except fastkv.LockLost:
    print("lost", flush=True)
"""
HELD = {
    f"kv.lock('asleep', ttl={TTL_S})": "held.check()",
    f"kv.lock('awaits', ttl={TTL_S})": "async",
    f"kv.election('asleep').campaign('host-1', ttl={TTL_S})": "held.check()",
    f"kv.queue('asleep').take(ttl={TTL_S})": "held.done()",
}
"""What somebody holds who is then paused, and what that one does next."""


def test_a_paused_holder_notices_the_loss_before_acting(cluster: Cluster) -> None:
    with connect(cluster) as kv, ExitStack() as processes:
        kv.queue("asleep").put("once")
        paused_ones = []
        for what, deed in HELD.items():
            command = [sys.executable, "-c", ASLEEP, cluster.endpoints, what, deed]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            paused_ones.append(processes.enter_context(process))
            processes.callback(process.kill)
        for process in paused_ones:
            assert process.stdout is not None
            assert process.stdout.readline() == b"held\n"
            process.send_signal(signal.SIGSTOP)
        for what in HELD:
            with eval(what.replace(f"ttl={TTL_S}", "ttl=60"), {"kv": kv}) as held:
                assert held.token
        for process in paused_ones:
            process.send_signal(signal.SIGCONT)
            assert process.communicate(b"go on\n") == (b"lost\n", None)


def test_waiting_for_a_held_lock_respects_the_timeout(cluster: Cluster) -> None:
    with connect(cluster) as kv, kv.lock("taken") as held:
        assert not kv.lock("taken", wait=0).acquire()
        assert not kv.lock("taken", wait=0.1).acquire()
        with pytest.raises(fastkv.Timeout):
            kv.lock("taken", wait=0.1).__enter__()
        with pytest.raises(RuntimeError, match="one object per holder"):
            held.acquire()
        assert len(list(kv.scan("fastkv/lock/taken#"))) == 1, "who waits no more is not in the line"
        held.release()
        with kv.lock("taken", wait=0) as later:
            assert later.token > held.token
        with pytest.raises(fastkv.LockLost):
            held.check()


def test_the_five_programs_of_the_page_survive_a_leader_change(cluster: Cluster) -> None:
    flag, job, sessions, limiter, five_keys = PROGRAMS[:5]
    assert all(2 <= program.count("\n") <= 9 for program in (flag, job, sessions, limiter, five_keys))
    said: SimpleQueue[tuple[str, str | None]] = SimpleQueue()
    running: SimpleQueue[int] = SimpleQueue()
    finished = Event()

    def run(fence: int) -> None:
        running.put(fence)
        finished.wait()

    with ThreadPoolExecutor() as threads, ExitStack() as clients:
        clients.callback(finished.set)
        kv, reader, *machines = (clients.enter_context(connect(cluster)) for _ in range(4))
        kv.put_many({"flags/dark-mode": "off", "stock:7": "4", "cart:9": "1 of 7"})

        reads = threads.submit(exec, flag, {"kv": reader, "print": lambda *words: said.put(words)})
        assert said.get(timeout=30) == ("dark mode:", "off")
        jobs = [threads.submit(exec, job, {"kv": machine, "run": run}) for machine in machines]
        fence = running.get(timeout=30)
        calls: dict[str, Any] = {"kv": kv}
        exec(sessions + limiter.replace("100", "3"), calls)
        calls["begin"]("ann", "since noon")
        assert calls["allowed"]("bob")

        leader = cluster.leader()
        leader.kill()

        exec(five_keys, {"kv": kv})
        changed = kv.get_many(["stock:7", "order:31", "cart:9", "sold:7", "orders"])
        assert [item.text for item in changed] == ["3", "1 of 7", None, "1", "1"]
        assert len({item.revision for item in changed if item}) == 1
        kv.put("flags/dark-mode", "on")
        assert said.get(timeout=30) == ("dark mode:", "on")
        assert calls["session_of"]("ann") == b"since noon"
        assert calls["session_of"]("eve") is None
        assert [calls["allowed"]("bob") for _ in range(3)] == [True, True, False]
        assert running.empty(), "two machines run the job"
        finished.set()
        assert running.get(timeout=30) > fence

        leader.start()
        for each in jobs:
            each.result(timeout=30)
        reader.close()
        assert isinstance(reads.exception(timeout=30), fastkv.ClientClosed)


def test_the_other_programs_of_the_page(cluster: Cluster) -> None:
    done: list[object] = []
    with connect(cluster) as kv:
        names = {
            "kv": kv,
            "parts": [1, 2],
            "run": lambda part, fence: done.append(part),
            "lead": lambda fence: done.append("led"),
            "load": lambda: done.append("loaded"),
            "send": done.append,
        }
        for program in PROGRAMS[5:]:
            exec(program, names)
        assert done == [1, 2, "led", "loaded", b"to ann", b"to bob"]
        assert kv.get("report").text == "done"


@contextmanager
def elsewhere(cluster: Cluster, what: str) -> Iterator[None]:
    """A process that does something with `kv`, and is killed at the end of the block."""
    program = f"import signal, sys, fastkv\nkv = fastkv.connect(sys.argv[1], timeout=60)\n{what}\nsignal.pause()"
    process = subprocess.Popen([sys.executable, "-c", program, cluster.endpoints])
    try:
        yield
    finally:
        process.kill()
        process.wait()


def test_every_observer_sees_the_leader(cluster: Cluster) -> None:
    with connect(cluster) as kv:
        election = kv.election("scheduler")
        leaders = election.observe()
        assert not next(leaders)
        with elsewhere(cluster, f"kv.election('scheduler').campaign('host-1', ttl={TTL_S}).acquire()"):
            first = next(leaders)
            assert first.text == "host-1"
            assert election.leader() == first
            assert not election.campaign("host-2", wait=0).acquire()
        with paused(cluster.leader()), election.campaign("host-2") as term:
            assert not next(leaders)
            assert next(leaders).revision == term.token > first.revision
            term.release()
            assert not next(leaders)
            assert not election.leader()
        leaders.close()


def test_a_barrier_opens_only_when_all_have_arrived(cluster: Cluster) -> None:
    with connect(cluster) as kv, ThreadPoolExecutor() as threads:
        barrier = kv.barrier("ready", 3)
        with pytest.raises(fastkv.Timeout):
            kv.barrier("ready", 3, wait=0.1).wait()
        with kv.watch(prefix="fastkv/barrier/", after=kv.put("begun", "")) as parties:
            with elsewhere(cluster, "kv.barrier('ready', 3, ttl=1).wait()"):
                assert next(parties).kind == "put"
            assert next(parties).kind == "expire"
        rounds = []
        for _ in range(2):
            waiting = [threads.submit(barrier.wait) for _ in range(2)]
            with paused(cluster.leader()):
                waiting.append(threads.submit(barrier.wait))
                (passed,) = {each.result(timeout=30) for each in waiting}
            rounds.append(passed)
        assert rounds == sorted(set(rounds))


def test_an_item_is_processed_once_and_requeued_if_its_consumer_dies(cluster: Cluster) -> None:
    with connect(cluster) as kv, ThreadPoolExecutor() as threads:
        queue, done = kv.queue("letters"), list[int]()
        with elsewhere(cluster, f"kv.queue('letters').take(ttl={TTL_S}).acquire()"):
            numbers = [queue.put(str(number)) for number in range(40)]
            assert numbers == sorted(set(numbers))
            with kv.watch(prefix="fastkv/queue/letters#taken/", after=0) as takers:
                assert next(takers).kind == "put"
            with suppress(ZeroDivisionError), queue.take() as job:
                assert job.value == b"1"
                raise ZeroDivisionError

        def work() -> None:
            with connect(cluster) as own:
                job = own.queue("letters").take(wait=0.5)
                deadline = time.monotonic() + 60
                while len(done) < len(numbers) and time.monotonic() < deadline:
                    if job.acquire():
                        job.done()
                        done.append(int(job.value))

        leader = cluster.leader()
        working = [threads.submit(work) for _ in range(3)]
        with paused(leader):
            for each in working:
                each.result(timeout=90)
        assert sorted(done) == list(range(40))
        assert [item.key for item in kv.scan("fastkv/queue/letters")] == [b"fastkv/queue/letters#last"]


async def follow_changes(cluster: Cluster) -> None:
    """Compare what a cache has at many moments with what the cluster had at the revisions that the cache names."""
    leader, seen = cluster.leader(), dict[int, dict[bytes, fastkv.Item]]()
    async with fastkv.AsyncClient(cluster.endpoints, timeout=60) as kv, kv.cache("c/") as cache:
        with ExitStack() as pause:
            for number in range(60):
                if number == 20:
                    pause.enter_context(paused(leader))
                async with kv.txn() as t:
                    t.put(f"c/{number % 7}", str(number))
                    t.delete(f"c/{(number + 3) % 7}")
                if number % 3 == 0:
                    await cache.reach(t.revision, timeout=30)
                seen[cache.revision] = cache.copy()
            await cache.reach(t.revision, timeout=30)
            seen[cache.revision] = cache.copy()
        for revision, items in seen.items():
            assert items == {item.key: item async for item in kv.scan("c/", revision=revision)}


def test_a_cache_is_consistent_at_its_revision(cluster: Cluster) -> None:
    asyncio.run(follow_changes(cluster))
