"""Which values of the `op` label are reads and writes of data, and which values of `code` are faults."""

from fastkv._core.operations import OPERATIONS
from fastkv.api.etcd import metrics as etcd_metrics
from fastkv.api.redis import server as redis_server

READ_OPS = frozenset({"get", "scan", *redis_server.READ_OPS, *etcd_metrics.READ_OPS})
WRITE_OPS = frozenset(
    {"delete_prefix", *(operation.name for operation in OPERATIONS), *redis_server.WRITE_OPS, *etcd_metrics.WRITE_OPS}
)
FAULTS = etcd_metrics.FAULTS | frozenset(
    {"NO_LEADER", "OVERLOADED", "NO_SPACE", "TIMEOUT", "OUTCOME_UNKNOWN", "CORRUPT_STATE", "INTERNAL_ERROR"}
)
"""The codes of errors caused by the cluster and not by the client."""
