"""No write of redis-py, ioredis or node-redis is lost or done twice while the leader is killed.

Clients of a node that lives have their defaults. Those of the one that dies are set as docs/redis.md says.
"""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path

import pytest
import redis
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry

from tests.framework.cluster import FAST_ELECTIONS, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

Answers = list[int | str]
"""What each INCR came to: the number, or the text of an error."""


def count_in_python(key: str, port: int, sends: str, stop: threading.Event) -> Answers:
    answers: Answers = []
    with redis.Redis("127.0.0.1", port, **({"retry": Retry(NoBackoff(), 0)} if sends == "once" else {})) as client:
        while not stop.is_set():
            try:
                answers.append(client.incr(key))
            except redis.RedisError as error:
                answers.append("LOADING" if isinstance(error, redis.BusyLoadingError) else str(error))
                stop.wait(0.05)
    return answers


def count(modules: Path, kind: str, key: str, port: int, sends: str, stop: threading.Event) -> Answers:
    """Count a key up until told to stop."""
    if kind == "redis-py":
        return count_in_python(key, port, sends, stop)
    command = ["node", "counting.mjs", kind, key, str(port), sends]
    with subprocess.Popen(command, cwd=modules, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            stop.wait()
            return list(json.loads(process.communicate(timeout=60)[0]))
        finally:
            process.kill()


def check(key: str, answers: Answers) -> None:
    """Each number is the one before and 1, or more by writes of which the client was told that nobody knows."""
    last = unknown = 0
    for answer in answers:
        if isinstance(answer, str):
            assert key.endswith("once") or answer.startswith(("LOADING", "UNCERTAIN")), (key, answer)
            unknown += not answer.startswith("LOADING")
        else:
            assert last < answer <= last + 1 + unknown, f"{key}: {answer} behind {last}"
            last, unknown = answer, unknown - (answer - last - 1)


def wait_for_more(client: redis.Redis, keys: list[str]) -> None:
    def counts() -> list[int]:
        return [int(value or 0) for value in client.mget(keys)]

    before = counts()
    eventually(
        lambda: all(now > then + 20 for now, then in zip(counts(), before, strict=True)),
        within_s=90, what="every client to count on",
    )  # fmt: skip


def test_counting_continues_while_the_leader_is_killed(tmp_path: Path, modules: Path) -> None:
    stop = threading.Event()
    with running_cluster(tmp_path, extra=FAST_ELECTIONS) as cluster, ThreadPoolExecutor(6) as pool:
        leader = cluster.leader()
        ports = {"once": leader.raft_port, "again": next(node for node in cluster if node is not leader).raft_port}
        counting = {
            (key := f"{kind} sends {sends}"): pool.submit(count, modules, kind, key, ports[sends], sends, stop)
            for kind, sends in product(("redis-py", "ioredis", "node-redis"), ports)
        }
        try:
            # Retry reads that an election interrupts.
            with redis.Redis(port=ports["again"], retry=Retry(ConstantBackoff(0.05), 1000)) as watching:
                wait_for_more(watching, list(counting))
                leader.kill()
                wait_for_more(watching, [key for key in counting if key.endswith("again")])
                leader.start()
                wait_for_more(watching, list(counting))
        finally:
            stop.set()
        for key, answers in counting.items():
            check(key, answers.result())
