"""An HTTP server backed by a real in-process node, with an in-memory log and store and a test-controlled clock."""

from __future__ import annotations

import asyncio
from typing import Any

import uvloop

from fastkv.config import NodeConfig
from fastkv.service.node_service import NodeService
from tests.api.http.harness import LIMITS, HttpApi
from tests.node.conftest import Bench


class DrivenNode(Bench):
    """A single-node cluster that is pumped on an event loop whenever it has work."""

    def __init__(self, loop: asyncio.AbstractEventLoop, **options: Any) -> None:
        self._loop = loop
        self._runs = False
        super().__init__(("node-1",), **{"value_limit_bytes": 1 << 20, "open_limit_bytes": 1 << 22, **options})

    def begin(self) -> None:
        """Become leader and wait until the cluster uses the newest protocol version."""
        self.lead()
        while self.node.versions.cluster < self.node.versions.newest or not self.node.time.known:
            self.ticks(1)
            self.sync()
        self._runs = True

    def _woken(self) -> None:
        super()._woken()
        if self._runs:
            self._loop.call_soon(self._run)

    def _run(self) -> None:
        self.node.pump()
        if self.log.submitted_ticket != self.log.durable_ticket:
            self.sync()

    def pass_time(self, seconds: float) -> None:
        """Advance the clock in one step, then tick once."""
        self.clock_ns += round(seconds * 1e9)
        self.ticks(1)


class NodeApi(HttpApi):
    """A running `HttpServer` backed by a `DrivenNode` that supports versions up to `protocol_version`."""

    def __init__(self, protocol_version: int = 3, **options: Any) -> None:
        loop = uvloop.new_event_loop()
        options = {"value_limit_bytes": LIMITS.value_bytes, "open_limit_bytes": 1 << 25, **options}
        self.bench = DrivenNode(loop, protocol_version=protocol_version, **options)
        self.bench.begin()
        config = NodeConfig(limits=LIMITS)
        service = NodeService(config, self.bench.node, lambda: b"", dict, dict)
        super().__init__(loop, config.limits, service=service)

    def pass_time(self, seconds: float) -> None:
        """Advance the cluster time and apply the resulting expirations."""
        self.call(lambda: self.bench.pass_time(seconds))

    def revision(self) -> int:
        """Return the cluster's current revision."""
        return self.call(lambda: self.bench.machine.revision)
