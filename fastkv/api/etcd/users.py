"""The methods of etcd's Auth service that manage fastkv's users and roles, and that turn authentication on and off.

etcd's role `root` is fastkv's `admin`. Permissions are those of database 0; a role keeps its others, and its rights.
A change replaces a whole user or role, on the condition that nothing else has changed since it was read.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Code, Handler
from fastkv._core.key_set import EVERY_DB
from fastkv.api.etcd import admin, errors
from fastkv.api.etcd.context import Context
from fastkv.api.etcd.errors import Error
from fastkv.api.etcd.retries import CallError, Requests, Tasks, checked
from fastkv.api.etcd.schema import pb
from fastkv.kv.auth import ADMIN, ADMINISTRATOR, AuthDocument, Range, Role, User, describe_range
from fastkv.wire.access import describe_unreached
from fastkv.wire.client import CONCURRENT_CHANGE

ROOT = "root"
MAX_ATTEMPTS = 20

USER_EXISTS = Error(Code.FAILED_PRECONDITION, "etcdserver: user name already exists")
USER_NOT_FOUND = Error(Code.FAILED_PRECONDITION, "etcdserver: user name not found")
ROLE_EXISTS = Error(Code.FAILED_PRECONDITION, "etcdserver: role name already exists")
ROLE_NOT_FOUND = Error(Code.FAILED_PRECONDITION, "etcdserver: role name not found")
ROLE_EMPTY = Error(Code.INVALID_ARGUMENT, "etcdserver: role name is empty")
ROLE_NOT_GRANTED = Error(Code.FAILED_PRECONDITION, "etcdserver: role is not granted to the user")
PERMISSION_NOT_GRANTED = Error(Code.FAILED_PRECONDITION, "etcdserver: permission is not granted to the role")
PERMISSION_NOT_GIVEN = Error(Code.INVALID_ARGUMENT, "etcdserver: permission not given")
INVALID_MANAGEMENT = Error(Code.INVALID_ARGUMENT, "etcdserver: invalid auth management")
NO_ROOT_USER = Error(Code.FAILED_PRECONDITION, "etcdserver: root user does not exist")
NO_ROOT_ROLE = Error(Code.FAILED_PRECONDITION, "etcdserver: root user does not have root role")

Change = dict[str, Any] | None
"""The fields of a `rules` request, or None if there is nothing to change."""


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""
    changes: dict[str, Callable[[AuthDocument, Any], Change]] = {
        "Auth/UserAdd": _add_user,
        "Auth/UserDelete": _delete_user,
        "Auth/UserChangePassword": _change_password,
        "Auth/UserGrantRole": _grant_role,
        "Auth/UserRevokeRole": _revoke_role,
        "Auth/RoleAdd": _add_role,
        "Auth/RoleDelete": _delete_role,
        "Auth/RoleGrantPermission": _grant_permission,
        "Auth/RoleRevokePermission": _revoke_permission,
        "Auth/AuthEnable": partial(_enable, context),
        "Auth/AuthDisable": partial(_disable, context),
    }
    methods: dict[str, Callable[[Requests, Any], Awaitable[None]]] = {
        **{name: partial(_change, plan) for name, plan in changes.items()},
        "Auth/UserGet": _get_user,
        "Auth/UserList": _list_users,
        "Auth/RoleGet": _get_role,
        "Auth/RoleList": _list_roles,
    }
    return Tasks(context).handlers(methods)


async def _read(requests: Requests, is_own: Callable[[AuthDocument], bool] = lambda _: False) -> AuthDocument:
    """Return the current users and roles, if the caller may manage them or asks about itself."""
    checked(await requests.repeat(requests.kv.confirm))
    document = requests.context.service.access
    if requests.caller.revoked or not (requests.caller.has_permission("users") or is_own(document)):
        raise CallError(errors.PERMISSION_DENIED)
    return document


async def _change(plan: Callable[[AuthDocument, Any], Change], requests: Requests, message: Any) -> None:
    for attempt in range(1, MAX_ATTEMPTS + 1):
        change = plan(await _read(requests), message)
        if change is None:
            break
        version = requests.context.service.table.auth.version
        status, reply = await admin.submit(requests, {"do": "rules", **change, "if_version": version})
        is_outdated = status == Status.OVERLOADED or reply.get("error") == CONCURRENT_CHANGE
        if not is_outdated or attempt == MAX_ATTEMPTS:
            admin.check(status, reply)
            await requests.repeat(requests.kv.confirm)      # so that this node enforces the change, if it can
            if unreached := describe_unreached(reply):
                raise CallError(Error(Code.UNKNOWN, f"fastkv: {unreached}"))      # clients retry UNAVAILABLE
            break
    _respond(requests, pb.HeaderResponse)


def _respond(requests: Requests, response: Any, **fields: Any) -> None:
    requests.call.respond(response(header=requests.context.header(), **fields).SerializeToString())


# -- names -------------------------------------------------------------------------------------------------------------


def _role_name(document: AuthDocument, name: str) -> str:
    """Return fastkv's name for a role."""
    if ROOT in document.roles:      # created with fastkv's own tools, so nothing is renamed
        return name
    if name == ADMIN:       # in etcd this is an ordinary name, so granting it must not grant everything
        raise admin.refused(f"the role name {ADMIN!r} is reserved for the role {ROOT!r}; choose another name")
    return ADMIN if name == ROOT else name


def _etcd_names(document: AuthDocument, roles: list[str]) -> list[str]:
    return sorted(ROOT if role == ADMIN and ROOT not in document.roles else role for role in roles)


def _user(document: AuthDocument, name: str) -> User:
    if name not in document.users:
        raise CallError(USER_NOT_FOUND)
    return document.users[name]


def _role(document: AuthDocument, name: str) -> Role:
    if (name := _role_name(document, name)) != ADMIN and name not in document.roles:
        raise CallError(ROLE_NOT_FOUND)
    return document.roles.get(name, ADMINISTRATOR)


# -- users -------------------------------------------------------------------------------------------------------------


def _add_user(document: AuthDocument, message: Any) -> Change:
    if not message.name:
        raise CallError(errors.USER_EMPTY)
    if message.name in document.users:
        raise CallError(USER_EXISTS)
    return {"set": "user", "name": message.name, "password": "" if message.options.no_password else _password(message)}


def _change_password(document: AuthDocument, message: Any) -> Change:
    _user(document, message.name)
    return {"set": "user", "name": message.name, "password": _password(message)}


def _password(message: Any) -> str:
    if not message.password:
        raise admin.refused("the password must not be empty; a user without one needs --no-password")
    return str(message.password)


def _delete_user(document: AuthDocument, message: Any) -> Change:
    _user(document, message.name)
    return {"remove": "user", "name": message.name}


def _grant_role(document: AuthDocument, message: Any) -> Change:
    roles, role = _user(document, message.user).roles, _role_name(document, message.role)
    _role(document, message.role)
    return None if role in roles else {"set": "user", "name": message.user, "roles": [*_held(document, roles), role]}


def _revoke_role(document: AuthDocument, message: Any) -> Change:
    roles, role = _held(document, _user(document, message.name).roles), _role_name(document, message.role)
    if role not in roles:
        raise CallError(ROLE_NOT_GRANTED)
    return {"set": "user", "name": message.name, "roles": [each for each in roles if each != role]}


def _held(document: AuthDocument, roles: tuple[str, ...]) -> list[str]:
    """Leave out the roles that `fastkv role remove` has removed."""
    return [role for role in roles if role == ADMIN or role in document.roles]


async def _get_user(requests: Requests, message: Any) -> None:
    document = await _read(requests, lambda _: message.name == requests.caller.name)
    roles = _held(document, _user(document, message.name).roles)
    _respond(requests, pb.AuthRolesResponse, roles=_etcd_names(document, roles))


async def _list_users(requests: Requests, message: Any) -> None:
    _respond(requests, pb.AuthUserListResponse, users=sorted((await _read(requests)).users))


# -- roles -------------------------------------------------------------------------------------------------------------


def _add_role(document: AuthDocument, message: Any) -> Change:
    if not message.name:
        raise CallError(ROLE_EMPTY)
    if message.name in document.roles:
        raise CallError(ROLE_EXISTS)
    return None if _role_name(document, message.name) == ADMIN else {"set": "role", "name": message.name}


def _delete_role(document: AuthDocument, message: Any) -> Change:
    if _role(document, message.role) is ADMINISTRATOR:
        raise CallError(INVALID_MANAGEMENT)
    return {"remove": "role", "name": message.role, "unassign": True}


def _range_of(key: bytes, range_end: bytes) -> tuple[bytes, bytes]:
    """Convert a permission's keys to [start, end). No key is empty, so a zero byte is the first."""
    if range_end == b"\0":
        return b"" if key == b"\0" else key, b""
    return key, range_end or key + b"\0"


def _in_database_0(ranges: tuple[Range, ...]) -> set[tuple[bytes, bytes]]:
    return {(each[0], each[1]) for each in ranges if each[2:] in ((), (0,), (EVERY_DB,))}


def _with_permission(name: str, role: Role, keys: tuple[bytes, bytes], *, reads: bool, writes: bool) -> Change:
    def ranges(old: tuple[Range, ...], is_granted: bool) -> list[object]:
        if is_granted and keys in _in_database_0(old):
            return [describe_range(each) for each in old]
        others = [each for each in old if keys not in _in_database_0((each,))]
        return [describe_range(each) for each in others] + [describe_range((*keys, 0))] * is_granted

    read, write = ranges(role.reads, reads), ranges(role.writes, writes)
    kept = {"rights": sorted(role.rights), "commands": list(role.commands)}
    return {"set": "role", "name": name, "read": read, "write": write, **kept}


def _grant_permission(document: AuthDocument, message: Any) -> Change:
    if not message.HasField("perm"):
        raise CallError(PERMISSION_NOT_GIVEN)
    role, kind = _role(document, message.name), message.perm.permType
    start, end = keys = _range_of(message.perm.key, message.perm.range_end)
    if not message.perm.key or (end and end <= start) or kind not in pb.PermissionType.Enum.values():
        raise CallError(INVALID_MANAGEMENT)
    if role is ADMINISTRATOR:
        return None     # it has every permission, in etcd too
    reads, writes = kind != pb.PermissionType.WRITE, kind != pb.PermissionType.READ
    return _with_permission(message.name, role, keys, reads=reads, writes=writes)


def _revoke_permission(document: AuthDocument, message: Any) -> Change:
    role, keys = _role(document, message.role), _range_of(message.key, message.range_end)
    if role is ADMINISTRATOR:
        raise CallError(INVALID_MANAGEMENT)
    if keys not in _in_database_0(role.reads + role.writes):
        raise CallError(PERMISSION_NOT_GRANTED)
    return _with_permission(message.role, role, keys, reads=False, writes=False)


async def _get_role(requests: Requests, message: Any) -> None:
    def is_own(document: AuthDocument) -> bool:
        return message.role in document.users.get(requests.caller.name, User()).roles

    role = _role(await _read(requests, is_own), message.role)
    reads, writes = _in_database_0(role.reads), _in_database_0(role.writes)
    kinds = {(True, False): "READ", (False, True): "WRITE", (True, True): "READWRITE"}
    permissions = [
        pb.Permission(
            permType=kinds[(start, end) in reads, (start, end) in writes],
            key=start or b"\0",
            range_end=b"" if end == start + b"\0" else end or b"\0",
        )
        for start, end in sorted(reads | writes)
    ]
    _respond(requests, pb.AuthRoleGetResponse, perm=permissions)


async def _list_roles(requests: Requests, message: Any) -> None:
    document = await _read(requests)
    _respond(requests, pb.AuthRolesResponse, roles=_etcd_names(document, [ADMIN, *document.roles]))


# -- enabling authentication -------------------------------------------------------------------------------------------


def _enable(context: Context, document: AuthDocument, message: Any) -> Change:
    if context.service.auth_enabled:
        return None
    if not any(ADMIN in user.roles for user in document.users.values()):
        raise CallError(NO_ROOT_ROLE if ROOT in document.users else NO_ROOT_USER)
    return {"required": True}


def _disable(context: Context, document: AuthDocument, message: Any) -> Change:
    if context.service.authenticator.is_configured:
        raise admin.refused("auth.enabled is or was set; set it to false and restart each node instead")
    return {"required": False} if document.is_required else None
