"""ACL SETUSER and ACL DELUSER. Each is one atomic `rules` request, which is planned again if the users have changed."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from fastkv._core.codes import Status
from fastkv.api.redis.acl.acl_edit import Change, UserEdit, plan_removal, refusal
from fastkv.api.redis.commands.client_commands import kill_removed
from fastkv.api.redis.commands.connection_commands import DEFAULT_USER
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.limits import check_held
from fastkv.api.redis.replies import OK, CommandError, Reply
from fastkv.api.redis.service_call import call_service
from fastkv.api.redis.session import Session
from fastkv.kv.auth import PASSWORD_NOT_FOUND, AuthDocument
from fastkv.service.requests.slices import CHUNK_ITEMS, in_chunks, pause
from fastkv.wire.access import describe_unreached
from fastkv.wire.client import CONCURRENT_CHANGE

RULE_BYTES = 1024
RULE_COPIES = 16
"""The memory of a rule until its change is applied: a fixed size, and a number of copies of its text."""
MAX_ATTEMPTS = 20
MAX_BACKOFF_S = 0.1
OPEN_DEFAULT = (
    "ERR the user 'default' has every permission and no password while authentication is off: set auth.enabled first; "
    "nothing was changed"
)


async def set_user(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ACL SETUSER name [rule …]: create or change a user on all nodes and shards."""
    name = arguments[0].decode(errors="replace")
    if name.encode() != arguments[0]:
        raise CommandError("ERR invalid user name: it must be valid UTF-8")
    if arguments[0] == DEFAULT_USER and not session.service.auth_enabled:
        raise CommandError(OPEN_DEFAULT)
    nbytes = 0
    async for rules in in_chunks(arguments):
        nbytes += RULE_BYTES * len(rules) + RULE_COPIES * sum(map(len, rules))
        check_held(session.service.request_limits, nbytes, "ACL rules", "send them in several commands")

    async def plan(access: AuthDocument) -> list[Change]:
        if name not in access.users and (" " in name or "\0" in name):
            raise CommandError("ERR Usernames can't contain spaces or null characters")
        edit = UserEdit(access, name, session.service.catalog)
        for rule in arguments[1:]:
            edit.apply(rule)
            await pause()
        return edit.changes()

    _, response = await _change(session, plan)
    _require_reached(response)
    return OK


async def delete_users(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ACL DELUSER name …: remove users on all nodes and shards, and close their connections."""
    if DEFAULT_USER in arguments:
        raise CommandError("ERR The 'default' user cannot be removed")

    async def plan(access: AuthDocument) -> list[Change]:
        found: set[str] = set()
        async for names in in_chunks(arguments):
            found |= access.users.keys() & {each.decode(errors="surrogateescape") for each in names}
        return plan_removal(access, found)

    changes, response = await _change(session, plan)
    async for names in in_chunks(arguments, CHUNK_ITEMS):
        await kill_removed(session, names)
    _require_reached(response)
    return sum(change["remove"] == "user" for change in changes)


async def _change(
    session: Session, plan: Callable[[AuthDocument], Awaitable[list[Change]]]
) -> tuple[list[Change], dict[str, Any]]:
    """Submit what `plan` returns for the current users. Return that and the response, or raise CommandError."""
    service = session.service
    async with session.clients.changing_users:
        for _ in range(MAX_ATTEMPTS):
            await call_service(service.kv.confirm_permissions if service.auth_enabled else service.kv.confirm)
            session.require_permission("users")
            version = service.authenticator.version
            changes = await plan(service.access)
            if not changes:
                return changes, {}
            request = {"do": "rules", "changes": changes, "if_version": version}
            status, response = await _submit(session, request)
            if response.get("error") != CONCURRENT_CHANGE:
                break
            await asyncio.sleep(random.uniform(0, MAX_BACKOFF_S))
    if response.get("error") == PASSWORD_NOT_FOUND:
        raise refusal(b"<", "The password you are trying to remove from the user does not exist")
    if status != Status.OK:
        raise error_for_status(status, str(response.get("error", "")).encode())
    await _catch_up(session)
    return changes, response


async def _submit(session: Session, request: dict[str, Any]) -> tuple[int, dict[str, Any]]:
    result: tuple[int, dict[str, Any]] = await call_service(
        lambda done: session.service.admin(session.caller, request, lambda status, response: done((status, response)))
    )
    return result


async def _catch_up(session: Session) -> None:
    """Wait until this node enforces a change, if it can. An error would wrongly say that nothing was done."""
    service = session.service
    confirm = service.kv.confirm_permissions if service.auth_enabled else service.kv.confirm
    with suppress(CommandError):
        await call_service(confirm)


def _require_reached(response: Mapping[str, Any]) -> None:
    if message := describe_unreached(response):
        raise CommandError(f"UNCERTAIN {message}", Status.OUTCOME_UNKNOWN.name)
