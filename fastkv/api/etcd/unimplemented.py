"""The methods of etcd 3.5 that fastkv leaves out, and the command to use instead of each."""

from __future__ import annotations

from fastkv._core.grpc.call import Code
from fastkv.api.etcd.errors import Error

_DOWNGRADE = "/etcdserverpb.Maintenance/Downgrade"
_ADVICE = {_DOWNGRADE: "use `fastkv serve --protocol-version` before you upgrade"}
PATHS_BY_ROUTE = {"maintenance/downgrade": _DOWNGRADE}
"""The gRPC path for each route of the JSON gateway."""

RAISE_ALARM = Error(
    Code.UNIMPLEMENTED,
    "fastkv does not implement raising an alarm, which follows its cause: use `fastkv quota set` to stop writes",
)


def error_for(path: str) -> Error:
    """Return the error for a gRPC path that has no handler."""
    advice = _ADVICE.get(path, "see `fastkv --help` for the commands that manage a cluster")
    return Error(Code.UNIMPLEMENTED, f"fastkv does not implement {path[:100]}: {advice}")
