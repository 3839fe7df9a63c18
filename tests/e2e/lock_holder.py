"""A process that repeatedly acquires a lock and a semaphore slot, for tests that pause and kill it.

Run it as `python -m tests.e2e.lock_holder ENDPOINTS`. After each acquisition it increments a counter for that lock or
slot, by a read and a write, and prints a line of JSON:

* `place`: the key that only one process may hold; `token`: the fencing token;
* `from`, `to`: the interval, on the monotonic clock, in which it was certain to be the only holder;
* `added`: whether the increment was applied, or None if the outcome is unknown;
* `lost`: whether it lost the lock or slot meanwhile.

It exits once the key "stop" exists.
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import fastkv
from fastkv.client.recipes.lease import monotonic_s

LOCK, SEMAPHORE, PLACES, TTL_S = "jobs/nightly", "uploads", 2, 1.0


def hold(kv: fastkv.Client, lock: Any) -> dict[str, object]:
    """Acquire the lock once, and return the outcome."""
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
    """Acquire and release the lock until the key "stop" exists."""
    while not kv.get("stop"):
        try:
            sys.stdout.write(json.dumps(hold(kv, lock)) + "\n")
            sys.stdout.flush()
        except fastkv.NotDone:
            continue            # there is no leader at the moment


def main() -> None:
    """Run one thread for the lock and one for the semaphore."""
    with fastkv.connect(sys.argv[1], timeout=60) as kv, ThreadPoolExecutor() as threads:
        locks = kv.lock(LOCK, ttl=TTL_S), kv.semaphore(SEMAPHORE, PLACES, ttl=TTL_S)
        for done in [threads.submit(hold_repeatedly, kv, lock) for lock in locks]:
            done.result()


if __name__ == "__main__":
    main()
