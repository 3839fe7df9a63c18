"""The critical path of a single put through the nodes, reconstructed from the times of their system calls."""

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from statistics import median

from bench.profile.perf import Call

STAGES = (
    "the leader reads and proposes the request",
    "the entry is sent and a follower wakes up",
    "the follower reads the entry and submits the write",
    "the disk writes and syncs",
    "the follower acknowledges",
    "the acknowledgement is sent and the leader wakes up",
    "the leader waits for a majority and applies the entry",
    "the response is sent and the next request arrives",
)


def stage_times_us(calls: Sequence[Call], leader: int) -> list[float]:
    """Return the median duration of each stage. `calls` must be from a one-connection load, sorted by start time."""
    client = _client_fd([call for call in calls if call.pid == leader and call.on_loop])
    starts = [at for at, call in enumerate(calls) if (call.pid, call.kind, call.fd) == (leader, "receive", client)]
    paths = [path for start, end in pairwise(starts) if (path := _stage_starts(calls[start : end + 1], leader, client))]
    return [median(path[stage + 1] - path[stage] for path in paths) for stage in range(len(STAGES))]


def _client_fd(calls: Sequence[Call]) -> int:
    """Return the client's socket: the highest descriptor among those that are frequently both read and written."""
    both = Counter(call.fd for call in calls if call.kind == "receive")
    both &= Counter(call.fd for call in calls if call.kind == "send")
    return max(fd for fd, count in both.items() if 2 * count > max(both.values()))


def _stage_starts(calls: Sequence[Call], leader: int, client: int) -> list[float] | None:
    """Return the start time of each stage, following the follower that syncs first, or None if incomplete."""

    def first(pid: int, kind: str, after_us: float) -> float:
        alike = (call for call in calls if (call.pid, call.kind) == (pid, kind) and call.began_us >= after_us)
        return min(call.began_us for call in alike if call.on_loop or kind == "store")

    try:
        sent = first(leader, "send", 0)
        synced, follower = min((c.ended_us, c.pid) for c in calls if c.kind == "sync" and c.pid != leader)
        read = first(follower, "receive", sent)
        stored = first(follower, "store", read)
        acknowledged = first(follower, "send", synced)
        ack_received = first(leader, "receive", acknowledged)
        responded = min(c.began_us for c in calls if (c.pid, c.kind, c.fd) == (leader, "send", client))
    except ValueError:
        return None
    path = [calls[0].began_us, sent, read, stored, synced, acknowledged, ack_received, responded, calls[-1].began_us]
    return path if path == sorted(path) else None
