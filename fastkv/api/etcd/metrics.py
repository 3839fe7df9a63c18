"""The request metrics of the etcd port. Importing this module does not load protobuf."""

import re
from collections import Counter
from collections.abc import Mapping

from fastkv._core.frontend.request_metrics import RequestStats
from fastkv._core.grpc.call import Code, Handler
from fastkv.service.reports.request_metrics import REQUEST_BOUNDS_S, Distribution

READ_OPS = frozenset({"etcd_range"})
WRITE_OPS = frozenset({"etcd_put", "etcd_delete_range", "etcd_txn", "etcd_lease_grant", "etcd_lease_revoke"})
FAULTS = frozenset({"UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED", "DATA_LOSS"})
"""The codes of errors caused by the cluster and not by the client."""
OTHER = "etcd_other"
UNCOUNTED = 255
"""The number of a handler whose calls are left out."""
_CODES = {int(code): code.name.removeprefix("GRPC_") for code in Code}


def op_of(path: str) -> str:
    """Return the `op` label for a method's path, such as "etcd_delete_range" for "/etcdserverpb.KV/DeleteRange"."""
    service, _, method = path.rpartition("/")
    name = f"Health{method}" if service.endswith(".Health") else method
    return "etcd" + re.sub("[A-Z]", lambda letter: f"_{letter[0].lower()}", name)


class EtcdRequestMetrics:
    """The calls that have ended, over gRPC and the JSON gateway, by method and gRPC code."""

    def __init__(self, stats: RequestStats, handlers: Mapping[bytes, Handler]) -> None:
        self._stats = stats
        self.ops = {handler.number: op_of(path.decode()) for path, handler in handlers.items()} | {0: OTHER}
        self._streams = {handler.number for handler in handlers.values() if handler.streams_responses} | {UNCOUNTED}

    @property
    def totals(self) -> Counter[tuple[str, str]]:
        """Call counts by operation and code. The writes' faults are present from the start, for alerts."""
        totals = Counter({(op, code): 0 for op in WRITE_OPS for code in ("UNAVAILABLE", "RESOURCE_EXHAUSTED")})
        for (number, code), count in self._stats.totals().items():
            if number != UNCOUNTED:
                totals[self.ops[number], _CODES.get(code, "UNKNOWN")] += count
        return totals

    @property
    def durations(self) -> dict[str, Distribution]:
        """Latency histograms by operation. Streams have none, because their clients decide how long they last."""
        numbers = {number for number, _ in self._stats.totals()} - self._streams
        return {self.ops[each]: Distribution(REQUEST_BOUNDS_S, *self._stats.latencies(each)) for each in numbers}
