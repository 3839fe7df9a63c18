"""The methods of etcd 3.5 that fastkv leaves out, and the command to use instead of each."""

from __future__ import annotations

from fastkv._core.grpc.call import Code
from fastkv.api.etcd.errors import Error

_METHODS = (
    ("Cluster/MemberAdd", "cluster/member/add", "use `fastkv member add`"),
    ("Cluster/MemberRemove", "cluster/member/remove", "use `fastkv member remove`"),
    ("Cluster/MemberUpdate", "cluster/member/update", "use `fastkv member update`"),
    ("Cluster/MemberPromote", "cluster/member/promote", "use `fastkv member promote`"),
    ("Maintenance/MoveLeader", "maintenance/transfer-leadership", "use `fastkv leader transfer`"),
    ("Maintenance/Hash", "maintenance/hash", "use `fastkv inspect`; the nodes also compare hashes by themselves"),
    ("Maintenance/HashKV", "maintenance/hashkv", "use `fastkv inspect`; the nodes also compare hashes by themselves"),
    ("Maintenance/Downgrade", "maintenance/downgrade", "use `fastkv serve --protocol-version` before you upgrade"),
    ("Auth/AuthEnable", "auth/enable", "set auth.enabled, and use `fastkv user init`"),
    ("Auth/AuthDisable", "auth/disable", "set auth.enabled to false, and restart each `fastkv serve`"),
    ("Auth/UserAdd", "auth/user/add", "use `fastkv user set`"),
    ("Auth/UserGet", "auth/user/get", "use `fastkv user list`"),
    ("Auth/UserList", "auth/user/list", "use `fastkv user list`"),
    ("Auth/UserDelete", "auth/user/delete", "use `fastkv user remove`"),
    ("Auth/UserChangePassword", "auth/user/changepw", "use `fastkv user set`"),
    ("Auth/UserGrantRole", "auth/user/grant", "use `fastkv user set`"),
    ("Auth/UserRevokeRole", "auth/user/revoke", "use `fastkv user set`"),
    ("Auth/RoleAdd", "auth/role/add", "use `fastkv role set`"),
    ("Auth/RoleGet", "auth/role/get", "use `fastkv role list`"),
    ("Auth/RoleList", "auth/role/list", "use `fastkv role list`"),
    ("Auth/RoleDelete", "auth/role/delete", "use `fastkv role remove`"),
    ("Auth/RoleGrantPermission", "auth/role/grant", "use `fastkv role set`"),
    ("Auth/RoleRevokePermission", "auth/role/revoke", "use `fastkv role set`"),
)
_ADVICE = {f"/etcdserverpb.{name}": advice for name, _, advice in _METHODS}
PATHS_BY_ROUTE = {route: f"/etcdserverpb.{name}" for name, route, _ in _METHODS}
"""The gRPC path for each route of the JSON gateway."""

CHANGE_ALARM = Error(
    Code.UNIMPLEMENTED,
    "fastkv does not implement changing an alarm, which ends with its cause: use `fastkv inspect` to see the cause",
)


def error_for(path: str) -> Error:
    """Return the error for a gRPC path that has no handler."""
    advice = _ADVICE.get(path, "see `fastkv --help` for the commands that manage a cluster")
    return Error(Code.UNIMPLEMENTED, f"fastkv does not implement {path[:100]}: {advice}")
