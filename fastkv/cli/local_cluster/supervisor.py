"""Runs nodes in the foreground: merges their logs, reports exits, and shuts them down gracefully."""

import asyncio
import contextlib
import os
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, STDOUT, Process
from collections.abc import AsyncIterator, Callable
from typing import Any

from fastkv.cli.local_cluster.plan import ClusterPlan, node_environment
from fastkv.cli.local_cluster.readiness import PROBE_INTERVAL_S
from fastkv.cli.output import Exit
from fastkv.cli.polling import async_polls
from fastkv.server.process.signals import stop_signals
from fastkv.support.nonblocking_stream import NonblockingStream

STOP_DEADLINE_S = 15.0
CLEAN_RETURN_CODES = (0, -signal.SIGTERM)
"""The return codes of a clean stop. A node dies of SIGTERM if it has not installed its handler yet."""
LINE_LIMIT_BYTES = 1 << 20

LineWriter = Callable[[str], None]


class Supervisor:
    """Runs the nodes of a plan until it is stopped.

    `write` receives the nodes' log lines, and `announce` receives the supervisor's own messages.
    """

    def __init__(
        self,
        plan: ClusterPlan,
        *,
        write: LineWriter,
        announce: LineWriter,
        ready: Callable[[str], None],
        deadline_s: float,
    ) -> None:
        self._plan = plan
        self._write = write
        self._announce = announce
        self._ready = ready
        self._deadline_s = deadline_s
        self._processes: dict[str, Process] = {}
        self._log_readers: list[asyncio.Task[None]] = []
        self._stopping = asyncio.Event()
        self._killing = asyncio.Event()
        self._activity = asyncio.Event()
        """Set on every log line and node exit, to trigger an early check for a leader."""

    async def run(self) -> Exit:
        """Start the nodes, wait for a leader, forward logs until stopped, and return the exit status."""
        loop = asyncio.get_running_loop()
        for number in stop_signals():
            loop.add_signal_handler(number, self._signalled)
        status = Exit.DONE
        try:
            for name in self._plan.nodes:
                await self._start_node(name)
            leader = await self._until_leader()
            if leader is not None:
                self._ready(leader)
                await self._stopping.wait()
            elif not self._stopping.is_set():
                status = self._explain_no_leader()
        finally:
            clean = await self._stop()
        return status if clean else Exit.FAILED

    def stop(self) -> None:
        """Make `run` stop the nodes gracefully and return."""
        self._stopping.set()
        self._activity.set()

    def _signalled(self) -> None:
        if self._stopping.is_set():
            self._killing.set()
        self.stop()

    # -- one node ----------------------------------------------------------------------------------------------------

    async def _start_node(self, name: str) -> None:
        process = await asyncio.create_subprocess_exec(
            *self._plan.command(name),
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=STDOUT,
            env=node_environment(os.environ),
            process_group=0,  # only the supervisor gets Ctrl-C, and then stops the nodes gracefully
        )
        self._processes[name] = process
        self._log_readers.append(asyncio.create_task(self._forward_log(name, process), name=f"log of {name}"))

    async def _forward_log(self, name: str, process: Process) -> None:
        """Forward the node's log lines until it exits."""
        assert process.stdout is not None
        async for line in _lines(process.stdout):
            self._write(label_line(name, line))
            self._activity.set()
        status = await process.wait()
        self._activity.set()
        if not self._stopping.is_set():
            self._announce(f"{name} (process {process.pid}) {describe_exit(status)}. Restart it with:")
            self._announce(f"  {self._plan.command_line(name)}")

    def _running(self) -> list[str]:
        return [name for name, process in self._processes.items() if process.returncode is None]

    # -- the cluster -------------------------------------------------------------------------------------------------

    async def _until_leader(self) -> str | None:
        """Wait for a leader and return it. Return None on timeout, on a stop request, or if too few nodes are left."""
        async for _ in async_polls(self._deadline_s, interval_s=0):     # the pause below ends early on any activity
            self._activity.clear()
            alive = self._running()
            if self._stopping.is_set() or not self._plan.has_majorities(alive):
                return None
            leader = await asyncio.to_thread(self._plan.find_leader, alive)
            if leader is not None:
                return leader
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PROBE_INTERVAL_S):
                    await self._activity.wait()
        return None

    def _explain_no_leader(self) -> Exit:
        if not self._plan.has_majorities(self._running()):
            self._announce("too few nodes are left for a majority; see their logs above")
            return Exit.FAILED
        self._announce(f"no leader within {self._deadline_s:g} s; stopping")
        return Exit.UNREACHABLE

    async def _stop(self) -> bool:
        """Send SIGTERM, then SIGKILL after the deadline. Return whether all running nodes stopped cleanly."""
        self._stopping.set()
        alive = self._running()
        if alive:
            self._announce(f"stopping {', '.join(alive)}")
        for name in alive:
            _signal(self._processes[name], signal.SIGTERM)
        all_exited = asyncio.gather(*self._log_readers)
        kill_requested = asyncio.ensure_future(self._killing.wait())
        either: list[asyncio.Future[Any]] = [all_exited, kill_requested]
        await asyncio.wait(either, timeout=STOP_DEADLINE_S, return_when=asyncio.FIRST_COMPLETED)
        kill_requested.cancel()
        late = self._running()
        for name in late:
            self._announce(f"{name} did not stop in time; killing it")
            _signal(self._processes[name], signal.SIGKILL)
        await all_exited
        failed = [
            name for name in alive if name not in late and self._processes[name].returncode not in CLEAN_RETURN_CODES
        ]
        for name in failed:
            self._announce(f"{name} {describe_exit(self._processes[name].returncode or 0)} during shutdown")
        if alive and not late and not failed:
            self._announce("all nodes stopped")
        return not late and not failed


def _signal(process: Process, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.send_signal(number)


async def _lines(stream: asyncio.StreamReader) -> AsyncIterator[str]:
    """Yield a stream's lines without line endings, splitting any that exceed LINE_LIMIT_BYTES."""
    rest = b""
    while chunk := await stream.read(1 << 16):
        *complete, rest = (rest + chunk).split(b"\n")
        for line in complete:
            yield line.decode(errors="replace")
        if len(rest) > LINE_LIMIT_BYTES:
            yield rest.decode(errors="replace")
            rest = b""
    if rest:
        yield rest.decode(errors="replace")


def label_line(name: str, line: str) -> str:
    """Prefix a line with the node's name unless it has one. Log lines do; tracebacks do not."""
    return line if line.startswith((f"{name} ", "{")) else f"{name} | {line}"


def describe_exit(status: int) -> str:
    """Describe a process's return code."""
    if status < 0:
        return f"was killed by {signal.Signals(-status).name}"
    return f"exited with status {status}"


def supervise(plan: ClusterPlan, *, announce: LineWriter, ready: Callable[[str], None], deadline_s: float) -> Exit:
    """Run the nodes of a plan in the foreground until Ctrl-C or SIGTERM.

    stdout is written in the background, so that a paused terminal does not block the nodes' output. If stdout is
    closed, the nodes are stopped.
    """

    async def main() -> Exit:
        loop = asyncio.get_running_loop()
        supervisor = Supervisor(plan, write=print, announce=announce, ready=ready, deadline_s=deadline_s)

        def gone() -> None:
            with contextlib.suppress(RuntimeError):         # the event loop is already closed
                loop.call_soon_threadsafe(supervisor.stop)

        output = NonblockingStream(sys.stdout, "cluster | {} lines dropped: output blocked\n".format, on_gone=gone)
        with contextlib.redirect_stdout(output):
            status = await supervisor.run()
        output.drain()
        return status

    return asyncio.run(main())
