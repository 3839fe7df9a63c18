"""The way of a single put through the nodes, told by the times of their system calls."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from statistics import median

from bench.profile.perf import Call

LEGS = (
    "the leader reads the request, and proposes it",
    "it is sent, and a follower wakes up",
    "the follower reads it, and hands it to the disk",
    "the disk writes and syncs",
    "the follower acknowledges",
    "that is sent, and the leader wakes up",
    "the leader waits for a second disk, and applies",
    "the answer is sent, and the next request",
)


def legs_us(calls: Sequence[Call], leader: int) -> list[float]:
    """The median time of each of the `LEGS`. `calls` are those of a load of one connection, sorted by their start."""
    client = _client_of([call for call in calls if call.pid == leader and call.on_loop])
    starts = [at for at, call in enumerate(calls) if (call.pid, call.kind, call.fd) == (leader, "receive", client)]
    ways = [way for start, end in pairwise(starts) if (way := _way(calls[start : end + 1], leader, client))]
    return [median(way[leg + 1] - way[leg] for way in ways) for leg in range(len(LEGS))]


def _client_of(calls: Sequence[Call]) -> int:
    """The client's socket: the newest of those that are both read and written all the time."""
    both = Counter(call.fd for call in calls if call.kind == "receive")
    both &= Counter(call.fd for call in calls if call.kind == "send")
    return max(fd for fd, count in both.items() if 2 * count > max(both.values()))


def _way(calls: Sequence[Call], leader: int, client: int) -> list[float] | None:
    """When each leg begins, by the follower that syncs first. None if these calls do not show a whole way."""

    def first(pid: int, kind: str, after_us: float) -> float:
        alike = (call for call in calls if (call.pid, call.kind) == (pid, kind) and call.began_us >= after_us)
        return min(call.began_us for call in alike if call.on_loop or kind == "store")

    try:
        sent = first(leader, "send", 0)
        synced, follower = min((c.ended_us, c.pid) for c in calls if c.kind == "sync" and c.pid != leader)
        read = first(follower, "receive", sent)
        stored = first(follower, "store", read)
        acknowledged = first(follower, "send", synced)
        heard = first(leader, "receive", acknowledged)
        answered = min(c.began_us for c in calls if (c.pid, c.kind, c.fd) == (leader, "send", client))
    except ValueError:
        return None
    way = [calls[0].began_us, sent, read, stored, synced, acknowledged, heard, answered, calls[-1].began_us]
    return way if way == sorted(way) else None
