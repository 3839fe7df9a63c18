"""Sends the commands of a case to a server, and measures its CPU time."""

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from redis import Connection

from bench.growth.cases import Case, Step, fill_in
from bench.large_keys.inputs import PART, Command
from bench.processes import Servers

TIMEOUT_S = 120.0
LOADED_ARGUMENTS = 10_000
"""The size of a pipeline, all of which must be executed within the timeout of one request."""
IDLE_S, IDLE_SHARE, IDLE_CHECKS = 0.005, 0.1, 2000


class Server:
    """A connection to the only process of `servers`. Its methods raise ResponseError for an error reply."""

    def __init__(self, servers: Servers, port: int) -> None:
        self._servers = servers
        self._connection = Connection(host="127.0.0.1", port=port, protocol=2, socket_timeout=TIMEOUT_S)

    def close(self) -> None:
        """Disconnect. The next command connects again."""
        self._connection.disconnect()

    def load(self, commands: Iterable[Command]) -> None:
        """Execute commands without measuring them."""
        part: list[Command] = []
        count = 0
        for command in commands:
            if count >= LOADED_ARGUMENTS:
                self._exchange(self._connection.pack_commands(part), len(part))
                part, count = [], 0
            part.append(command)
            count += PART if command[0] == "EVAL" else len(command)     # a script adds that many elements
        if part:
            self._exchange(self._connection.pack_commands(part), len(part))

    def measure(self, case: Case, executions: Sequence[Mapping[str, Any]]) -> float:
        """Return the CPU time for one execution of a case, in µs. That includes the background work that follows it."""
        reply = None
        if setup := [_command(step, each) for each in executions for step in case.setup]:
            reply = self._exchange(self._connection.pack_commands(setup), len(setup))
        commands = [_command(step, {**each, "reply": reply}) for each in executions for step in case.steps]
        packed = self._connection.pack_commands(commands)
        before_s = self._cpu_seconds_when_idle()
        self._exchange(packed, len(commands))
        return (self._cpu_seconds_when_idle() - before_s) * 1e6 / len(executions)

    def _exchange(self, packed: Sequence[bytes], count: int) -> Any:
        """Send commands together, and return the last reply."""
        self._connection.send_packed_command(packed)
        return [self._connection.read_response() for _ in range(count)][-1]

    def _cpu_seconds_when_idle(self) -> float:
        (used_s,) = self._servers.cpu_seconds().values()
        for _ in range(IDLE_CHECKS):
            time.sleep(IDLE_S)
            before_s, (used_s,) = used_s, self._servers.cpu_seconds().values()
            if used_s - before_s < IDLE_S * IDLE_SHARE:
                return used_s
        raise TimeoutError("the server has not become idle")


def _command(step: Step, variables: Mapping[str, Any]) -> Command:
    arguments = fill_in(step.arguments, variables)
    return [step.operation, *(word for each in arguments for word in (each if isinstance(each, list) else [each]))]
