"""Finds and signals node processes that another command may have started.

A PID can be reused after its process exits. A process is therefore identified by its PID, start time and boot ID, and
is signalled through a pidfd, which refers to the same process between the check and the signal.
"""

import contextlib
import ctypes
import os
import select
import signal
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

STARTTIME_FIELD = 19
"""The field's index in /proc/<pid>/stat, counted from the state field that follows the name; see proc(5)."""
LOCK = "LOCK"
"""The file in a node's directory that contains the node's PID. The node keeps it open while it runs."""
PIDFD_SEND_SIGNAL, PIDFD_OPEN = 424, 434
"""System calls. A Python that was built with old kernel headers, such as conda's, has no functions for them."""


def _system_call(number: int, *arguments: int) -> int:
    """Make a system call and return its result. Raises OSError if it fails."""
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, (number, *arguments)))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def boot_id() -> str:
    """Return the ID of the machine's current boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def start_ticks(pid: int) -> int | None:
    """Return a process's start time in clock ticks since boot, or None if it has exited or is a zombie."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return None
    fields = stat[stat.rindex(")") + 2 :].split()  # the name may contain spaces and parentheses
    return None if fields[0] in "ZX" else int(fields[STARTTIME_FIELD])


@dataclass(frozen=True)
class ProcessRecord:
    """Identifies a process even if its PID is reused."""

    pid: int
    started: int
    boot: str

    @classmethod
    def of(cls, pid: int) -> ProcessRecord:
        """Return the record of a process. If the process has already exited, the record matches no process."""
        return cls(pid, start_ticks(pid) or 0, boot_id())

    @property
    def running(self) -> bool:
        """Whether the recorded process is still running."""
        return self.boot == boot_id() and self.started != 0 and start_ticks(self.pid) == self.started


class ProcessHandle:
    """A pidfd for a recorded process. The caller must `close` it."""

    def __init__(self, record: ProcessRecord) -> None:
        """Open the pidfd. Raises ProcessLookupError if the process has exited."""
        self._fd = _system_call(PIDFD_OPEN, record.pid, 0)
        if not record.running:  # checked after opening the pidfd, so that PID reuse cannot race with it
            os.close(self._fd)
            raise ProcessLookupError(record.pid)

    def fileno(self) -> int:
        """Return the pidfd, which becomes readable when the process exits."""
        return self._fd

    def send(self, number: signal.Signals) -> None:
        """Signal the process, unless it has already exited."""
        with contextlib.suppress(ProcessLookupError):
            _system_call(PIDFD_SEND_SIGNAL, self._fd, number, 0, 0)

    def close(self) -> None:
        """Release the pidfd."""
        os.close(self._fd)


def wait_any(handles: Mapping[str, ProcessHandle], timeout_s: float) -> set[str]:
    """Wait until a process exits or the timeout passes. Return the names of the processes that have exited."""
    poll = select.poll()
    names = {handle.fileno(): name for name, handle in handles.items()}
    for descriptor in names:
        poll.register(descriptor, select.POLLIN)
    return {names[descriptor] for descriptor, _ in poll.poll(max(0.0, timeout_s) * 1000)}


def stop_all(records: Mapping[str, ProcessRecord], *, deadline_s: float) -> dict[str, str]:
    """Send SIGTERM to all processes, then SIGKILL to those still running after the deadline.

    Returns each process's outcome: `stopped`, `killed`, `still running`, or `not running` if it had already exited.
    """
    outcome = dict.fromkeys(records, "not running")
    handles: dict[str, ProcessHandle] = {}
    try:
        for name, record in records.items():
            with contextlib.suppress(ProcessLookupError):
                handles[name] = ProcessHandle(record)
        for number, word in ((signal.SIGTERM, "stopped"), (signal.SIGKILL, "killed")):
            for handle in handles.values():
                handle.send(number)
            deadline = time.monotonic() + deadline_s
            while handles and time.monotonic() < deadline:
                for name in wait_any(handles, deadline - time.monotonic()):
                    handles.pop(name).close()
                    outcome[name] = word
    finally:
        for name, handle in handles.items():
            handle.close()
            outcome[name] = "still running"
    return outcome


def running_nodes(data_dir: Path) -> dict[str, ProcessRecord]:
    """Return the process of each node running in `data_dir`, except those whose open files this user cannot list."""
    found = {}
    for lock in sorted(data_dir.glob(f"*/{LOCK}")):
        with contextlib.suppress(PermissionError, ProcessLookupError, FileNotFoundError, ValueError):
            process = ProcessRecord.of(int(lock.read_text()))
            if _has_open(process.pid, lock) and process.running:    # rule out PID reuse during the check
                found[lock.parent.name] = process
    return found


def _has_open(pid: int, path: Path) -> bool:
    """Return whether a process has the file open."""
    wanted = path.stat()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):      # closed in the meantime
            if os.path.samestat(descriptor.stat(), wanted):
                return True
    return False
