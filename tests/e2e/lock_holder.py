"""A process that takes a lock and a place of a semaphore again and again, for tests that pause and kill it.

`python -m tests.e2e.lock_holder ENDPOINTS`. Each time, it adds one to a number that belongs to the place, by reading and
writing it, and prints a line of JSON:

* `place`: the key that only one may hold; `token`: the fencing token;
* `from`, `to`: between which moments it was sure that nobody else had it, by the machine's steady clock;
* `added`: whether the addition was done; None if that is not known;
* `lost`: whether it has lost the place meanwhile.

It ends once there is a key "stop".
"""

from __future__ import annotations

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import fastkv
from fastkv.client.recipes.lease import monotonic_s

LOCK, SEMAPHORE, PLACES, TTL_S = "jobs/nightly", "uploads", 2, 1.0


def hold(kv: fastkv.Client, lock: Any) -> dict[str, object]:
    """Take the lock once, and say what came of it."""
    seen: dict[str, object] = {"lost": False, "added": False}
    try:
        with lock:
            begun = monotonic_s()
            sure_until = begun + lock.left
            seen |= {"place": lock.key.decode(), "token": lock.token, "from": begun, "to": sure_until}
            count = kv.get(b"count/" + lock.key)
            lock.check()
            try:
                with kv.txn() as t:
                    t.require(lock.key, revision=lock.token)
                    t.put(count.key, str(int(count.value or 0) + 1))
                seen["added"] = True
            except (fastkv.OutcomeUnknown, fastkv.AnswerLost):
                seen["added"] = None
            except fastkv.PreconditionFailed:
                lock.check()
            now = monotonic_s()
            seen["to"] = now if lock.left else min(now, sure_until)
    except fastkv.LockLost:
        seen["lost"] = True
    return seen


def hold_repeatedly(kv: fastkv.Client, lock: Any) -> None:
    """Hold it again and again, until there is a key "stop"."""
    while not kv.get("stop"):
        try:
            sys.stdout.write(json.dumps(hold(kv, lock)) + "\n")
            sys.stdout.flush()
        except fastkv.NotDone:
            continue            # between two leaders


def main() -> None:
    """One thread for the lock, and one for the semaphore."""
    with fastkv.connect(sys.argv[1], timeout=60) as kv, ThreadPoolExecutor() as threads:
        locks = kv.lock(LOCK, ttl=TTL_S), kv.semaphore(SEMAPHORE, PLACES, ttl=TTL_S)
        for done in [threads.submit(hold_repeatedly, kv, lock) for lock in locks]:
            done.result()


if __name__ == "__main__":
    main()
