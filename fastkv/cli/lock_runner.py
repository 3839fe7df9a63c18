"""Runs a command while a lock or an election's leadership is held.

The command gets its own process group, so that its children are stopped with it. If the lease cannot be renewed for
most of its TTL, the group gets SIGTERM, then SIGKILL before the lease expires. A revoked lease gives no such warning:
the group is killed when a watch reports that the holder's key was deleted.
"""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from types import FrameType
from typing import Protocol

from fastkv.cli import umask
from fastkv.cli.subprocesses import Variables, environment

GRACE_FRACTION = 0.3
"""The fraction of the TTL that a command gets to exit after SIGTERM. There are three keep-alives per TTL, so two can
fail before that.
"""
MAX_GRACE_S = 10.0
"""The upper limit of that grace period."""
POLLS_PER_TTL = 30
"""How many times per TTL to check that the lock is still held."""
MAX_POLL_INTERVAL_S = 0.05
FORWARDED_SIGNALS = tuple(getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name))
_GROUP_IS_GONE = (ProcessLookupError, PermissionError) if sys.platform == "darwin" else (ProcessLookupError,)
"""macOS reports EPERM for a process group that contains only zombies."""


class Held(Protocol):
    """A lock, or leadership of an election."""

    @property
    def left(self) -> float:
        """The seconds for which it is guaranteed not to expire; 0 once it is known to be lost."""


def run_while_held(held: Held, ttl_s: float, command: Sequence[str], extra_env: Variables) -> tuple[int, bool]:
    """Run a command until it exits or `held` is lost.

    Returns the shell-style exit status, and whether the command was signalled because `held` was lost or about to
    expire.
    """
    grace_s, poll_s = min(ttl_s * GRACE_FRACTION, MAX_GRACE_S), min(ttl_s / POLLS_PER_TTL, MAX_POLL_INTERVAL_S)
    group = _ProcessGroup()
    with _forward_signals(group.send_signal), _kill_if_orphaned() as register:
        # The child registers itself, because this process may be killed as soon as the command runs.
        child = subprocess.Popen(
            command, env=environment(extra_env), umask=umask.inherited(), process_group=0, preexec_fn=register
        )
        group.attach(child.pid)
        with _give_terminal_to(child.pid):
            terminating = False
            while True:
                left_s = held.left
                if not left_s:
                    group.send_signal(signal.SIGKILL)
                elif left_s < grace_s and not terminating:
                    terminating = True
                    group.send_signal(signal.SIGTERM)
                try:
                    status = child.wait(min(poll_s, left_s) or None)
                except subprocess.TimeoutExpired:
                    if _is_stopped(child.pid):
                        group.send_signal(signal.SIGCONT)      # undo Ctrl-Z: a stopped command would keep the lock
                else:
                    if terminating:
                        group.send_signal(signal.SIGKILL)      # its children may have survived SIGTERM
                    return status if status >= 0 else 128 - status, terminating or not left_s


def _is_stopped(pid: int) -> bool:
    """Return whether a child is stopped."""
    try:
        return os.waitid(os.P_PID, pid, os.WSTOPPED | os.WNOHANG) is not None
    except ChildProcessError:
        return False        # it has just exited, and the next wait gets its status


def wait_while_held(held: Held, ttl_s: float) -> None:
    """Block until `held` is lost."""
    while left_s := held.left:
        time.sleep(min(left_s, ttl_s / POLLS_PER_TTL, MAX_POLL_INTERVAL_S))


class _ProcessGroup:
    """A command's process group. Signals sent before the command starts are queued."""

    def __init__(self) -> None:
        self._id = 0
        self._pending: list[int] = []

    def attach(self, group_id: int) -> None:
        self._id = group_id
        for number in self._pending:
            self.send_signal(number)

    def send_signal(self, number: int) -> None:
        if not self._id:
            self._pending.append(number)
            return
        with contextlib.suppress(*_GROUP_IS_GONE):
            os.killpg(self._id, number)


@contextlib.contextmanager
def _forward_signals(send_signal: Callable[[int], None]) -> Iterator[None]:
    """Forward termination signals to the command, except those that this process ignores."""

    def forward(number: int, _frame: FrameType | None) -> None:
        send_signal(number)

    wanted = [number for number in FORWARDED_SIGNALS if signal.getsignal(number) is not signal.SIG_IGN]
    before = {number: signal.signal(number, forward) for number in wanted}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


@contextlib.contextmanager
def _kill_if_orphaned() -> Iterator[Callable[[], object]]:
    """Yield a function for a group's leader. A guard kills that group if this process dies, and so closes a pipe."""
    script = "import os, sys; os.killpg(int(sys.stdin.read()), 9)"
    guard = subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", script],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    assert guard.stdin is not None
    pipe = guard.stdin.fileno()
    try:
        yield lambda: os.write(pipe, b"%d" % os.getpid())
    finally:
        guard.kill()
        guard.communicate()


@contextlib.contextmanager
def _give_terminal_to(group_id: int) -> Iterator[None]:
    """Make the group the terminal's foreground group, if this process is, so that it gets input and Ctrl-C."""
    if not sys.stdin.isatty() or os.tcgetpgrp(sys.stdin.fileno()) != os.getpgrp():
        yield
        return
    before = signal.signal(signal.SIGTTOU, signal.SIG_IGN)      # reclaiming the terminal raises SIGTTOU
    try:
        with contextlib.suppress(OSError):      # the command has already exited
            os.tcsetpgrp(sys.stdin.fileno(), group_id)
            os.killpg(group_id, signal.SIGCONT)
        yield
    finally:
        with contextlib.suppress(OSError):
            os.tcsetpgrp(sys.stdin.fileno(), os.getpgrp())
        signal.signal(signal.SIGTTOU, before)
