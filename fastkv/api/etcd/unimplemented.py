"""The methods of etcd 3.5 that fastkv leaves out, and the command to use instead of each."""

from fastkv._core.grpc.call import Code
from fastkv.api.etcd.errors import Error
from fastkv.api.etcd.schema import METHODS

_DOWNGRADE = "/etcdserverpb.Maintenance/Downgrade"
_ADVICE = {_DOWNGRADE: "use `fastkv serve --protocol-version` before you upgrade"}
PATHS_BY_ROUTE = {"maintenance/downgrade": _DOWNGRADE}
"""The gRPC path for each route of the JSON gateway."""

RAISE_ALARM = Error(
    Code.UNIMPLEMENTED,
    "fastkv does not implement raising an alarm, which follows its cause: use `fastkv quota set` to stop writes",
)
UNSHARDED_SERVICES = ("KV", "Watch", "Lease", "Lock", "Election")
SHARDED = Error(
    Code.FAILED_PRECONDITION,
    "fastkv: this cluster is sharded, but etcd's API needs one revision for all keys; use an unsharded cluster",
)


def needs_one_revision(path: str) -> bool:
    """Return whether a shard refuses the method with this gRPC path."""
    return any(method.path == path and name.split("/")[0] in UNSHARDED_SERVICES for name, method in METHODS.items())


def error_for(path: str) -> Error:
    """Return the error for a gRPC path that has no handler."""
    if needs_one_revision(path):
        return SHARDED
    advice = _ADVICE.get(path, "see `fastkv --help` for the commands that manage a cluster")
    return Error(Code.UNIMPLEMENTED, f"fastkv does not implement {path[:100]}: {advice}")
