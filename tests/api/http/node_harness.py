"""An HTTP server over a real node in this process: its log and its store are in memory, its time is the test's."""

from __future__ import annotations

import asyncio
from typing import Any

import uvloop

from fastkv.config import NodeConfig
from fastkv.service.node_service import NodeService
from tests.api.http.harness import HttpApi
from tests.node.conftest import Bench


class DrivenNode(Bench):
    """The single node of a cluster, which runs on a loop whenever it has something to do."""

    def __init__(self, loop: asyncio.AbstractEventLoop, **options: Any) -> None:
        self._loop = loop
        self._runs = False
        super().__init__(("node-1",), value_limit_bytes=1 << 20, open_limit_bytes=1 << 22, **options)

    def begin(self) -> None:
        """Lead, and let the cluster speak the newest version."""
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
        """Let time pass, all at once, and a tick."""
        self.clock_ns += round(seconds * 1e9)
        self.ticks(1)


class NodeApi(HttpApi):
    """A running `HttpServer` over such a node. `protocol_version` is what the node speaks."""

    def __init__(self, protocol_version: int = 3) -> None:
        loop = uvloop.new_event_loop()
        self.bench = DrivenNode(loop, protocol_version=protocol_version)
        self.bench.begin()
        config = NodeConfig()
        service = NodeService(config, self.bench.node, lambda: b"", dict, dict)
        super().__init__(loop, config.limits, service=service)

    def pass_time(self, seconds: float) -> None:
        """Let the cluster's time go on, and carry out what that ends."""
        self.call(lambda: self.bench.pass_time(seconds))

    def revision(self) -> int:
        """The cluster's."""
        return self.call(lambda: self.bench.machine.revision)
