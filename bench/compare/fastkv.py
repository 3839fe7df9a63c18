"""A three-node fastkv cluster with default settings, driven by fastkv's compiled load generator."""

import json
from pathlib import Path
from typing import ClassVar

from bench.cluster.nodes import Nodes
from bench.compare import wrk
from bench.compare.loads import Data, Load
from bench.compare.system import BenchmarkError, Measurement
from bench.processes import Servers
from fastkv.chaos.local.node import Settings

NODES = 3


class FastKV:
    """A three-node cluster on 127.0.0.1 that runs this checkout."""

    name = "fastkv"
    settings: ClassVar[Settings] = {}

    def missing(self) -> str | None:
        try:
            import fastkv._core.loadgen.generator  # noqa: F401
        except ImportError:
            return "fastkv's compiled core (python setup.py build_ext --inplace)"
        return None

    def version(self) -> str:
        from fastkv import __version__

        return __version__

    def start(self, directory: Path, servers: Servers) -> None:
        nodes = Nodes(directory, servers, count=NODES, settings=self.settings)
        nodes.start()
        self.attach(nodes)

    def attach(self, nodes: Nodes) -> None:
        """Use running nodes."""
        self._directory = nodes.directory
        self._servers = nodes.servers
        self._nodes = nodes

    def fill(self, data: Data) -> None:
        from fastkv.loadgen import runner

        leader = self._nodes.leader()
        result = runner.fill(leader.endpoint, keys=data.keys, value_bytes=data.value_bytes)
        if result["ok"] != data.keys:
            raise BenchmarkError(f"fastkv failed to store the initial keys: {result}")

    def leader(self) -> str:
        """Return the name of the leader's process."""
        return self._nodes.leader().node_id

    def supports(self, load: Load) -> bool:
        return not load.over_resp

    def run(self, load: Load, data: Data, seconds: float) -> Measurement:
        return self._run_http(load, data, seconds) if load.over_http else self._run_binary(load, data, seconds)

    def _run_binary(self, load: Load, data: Data, seconds: float) -> Measurement:
        from fastkv._core.codes import Consistency
        from fastkv._core.loadgen.workload import Workload
        from fastkv.loadgen import runner

        leader = self._nodes.leader()
        cpu = self._servers.cpu_seconds()
        workload = Workload(
            {"get" if load.reads else "transact" if load.operation == "txn" else "put": 1},
            keys=data.keys,
            value_bytes=data.value_bytes,
            consistency=Consistency.LEASE_READ if load.operation == "lease-get" else Consistency.LINEARIZABLE,
        )
        result = runner.run(
            leader.endpoint,
            workload,
            connections=load.connections,
            depth=load.depth,
            count=runner.UNLIMITED_COUNT,
            max_seconds=seconds,
        )
        if result["missing"] or result["forwarded"] or result["lost"] or result["unanswered"] or not result["ok"]:
            raise BenchmarkError(f"fastkv had missing keys, or forwarded, lost or failed requests: {result}")
        latency = result["latency_us"]
        return Measurement(
            throughput=result["throughput"],
            p50_us=latency["p50"],
            p99_us=latency["p99"],
            p999_us=latency["p999"],
            failed=sum(result["errors"].values()),
            operations=result["ok"],
            seconds=result["seconds"],
            tool_cpu_seconds=result["cpu_seconds"],
            server_cpu_seconds={name: now - cpu[name] for name, now in self._servers.cpu_seconds().items()},
        )

    def _run_http(self, load: Load, data: Data, seconds: float) -> Measurement:
        leader = self._nodes.leader()
        url = f"{leader.http_url}/kv/{data.key(data.keys // 2)}"
        method, body = ("GET", "") if load.reads else ("PUT", json.dumps({"value": data.value}))
        cpu = self._servers.cpu_seconds()
        result = wrk.run(url, load, seconds, self._directory, method=method, body=body)
        server_cpu = {name: now - cpu[name] for name, now in self._servers.cpu_seconds().items()}
        if load.reads and result.response_bytes < result.succeeded * data.value_bytes:
            raise BenchmarkError("fastkv responded to reads without their values")
        return result.measurement(server_cpu)
