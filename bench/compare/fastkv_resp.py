"""fastkv over the Redis protocol: three nodes, with the same load generator and requests as for Redis."""

from typing import ClassVar

from bench.compare import redis_benchmark, resp
from bench.compare.fastkv import FastKV
from bench.compare.loads import Data, Load
from bench.compare.system import Measurement
from fastkv.chaos.local.node import Settings


class FastKVResp(FastKV):
    """A fastkv cluster whose leader is driven by redis-benchmark, or by the generator of the `resp-*` loads."""

    name = "fastkv-resp"

    def missing(self) -> str | None:
        return super().missing() or redis_benchmark.missing()

    def fill(self, data: Data) -> None:
        redis_benchmark.fill(self._port, data)

    def supports(self, load: Load) -> bool:
        return not load.over_http and load.operation != "lease-get"

    def run(self, load: Load, data: Data, seconds: float) -> Measurement:
        if load.over_resp:
            return resp.fill_and_run(self._port, self._servers, load, data, seconds)
        return redis_benchmark.run(self._port, self._servers, load, data, seconds)

    @property
    def _port(self) -> int:
        return self._nodes.leader().raft_port


class FastKVRespLease(FastKVResp):
    """The same with lease reads, which a Redis client cannot request by itself."""

    name = "fastkv-resp-lease"
    settings: ClassVar[Settings] = {"server": {"redis_reads": "lease"}}

    def supports(self, load: Load) -> bool:
        return load.operation == "lease-get"
