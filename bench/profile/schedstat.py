"""Scheduler statistics for the threads of a process, from `/proc/PID/task`."""

import re
from collections import Counter
from pathlib import Path


def read_counters(pid: int) -> Counter[str]:
    """Return total CPU time and wake-ups, and run-queue time of the event loop and other threads, in µs."""
    found: Counter[str] = Counter()
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            ran_ns, queued_ns, _ = map(int, (task / "schedstat").read_text().split())
            slept = re.findall(r"^voluntary_ctxt_switches:\s*(\d+)", (task / "status").read_text(), re.MULTILINE)
        except (FileNotFoundError, ProcessLookupError):
            continue        # the thread has exited
        group = "loop" if task.name == str(pid) else "threads"
        found.update({"ran": ran_ns // 1000, f"{group} queued": queued_ns // 1000, "wake-ups": int(slept[0])})
    return found
