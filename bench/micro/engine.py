"""The Redis engine on a table, as on a leader but without Raft and the WAL."""

from __future__ import annotations

from bench.micro.data import TableState
from bench.micro.frontend import LIMIT_BYTES
from fastkv._core.redis.engine import Engine
from fastkv._core.redis.executor import Executor, Job
from fastkv._core.redis.requests import split_outcomes

NOW_MS = 1_700_000_000_000
ORIGIN = 1


class BareEngine:
    """Executes batches of requests, and applies their entries at once."""

    def __init__(self, state: TableState) -> None:
        self._state = state
        self._effects = state.table.effects
        self._effects.collecting = True
        self.engine = Engine(
            state.table, value_limit_bytes=LIMIT_BYTES, client_limit_bytes=LIMIT_BYTES, databases=1, seed=1
        )
        self.executor = Executor(self.engine)

    def execute(self, requests: bytes) -> list[tuple[int, int, bytes]]:
        """Execute a batch. Return the first request, the number of requests and their replies for each entry."""
        self.executor.submit(Job(ORIGIN, 1, requests))
        while self.executor.has_jobs:
            if (entry := self.executor.run(NOW_MS)) is not None:
                self._state.apply([entry])
        outcomes, self._effects.outcomes = b"".join(self._effects.outcomes), []
        return [(first, count, replies) for _, _, first, count, replies in split_outcomes(outcomes, {ORIGIN})]
