"""The login with which Envoy reached release 0.6. It lasts until all shards have protocol version 12 (docs/adr/0110).

A prefix of the user name asks for the rules of a connection that Envoy shares among its clients. Envoy opens a separate
connection for each transaction. Delete this module and `ProxyStage` with protocol version 11.
"""

import logging
from collections.abc import Sequence
from functools import lru_cache

from fastkv.api.redis.client_info import ProxyStage
from fastkv.api.redis.command_table import ENGINE_COMMANDS, Command
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.session import Session
from fastkv.service.node_service import NodeService

log = logging.getLogger(__name__)

LOGIN_PREFIX = b"proxy\t"
"""No user's name has a tab."""
REMEDY = "connect the clients to the ordinary Redis port of any node, which serves all shards, and stop Envoy"
REMOVED = f"ERR the proxy login is not supported since protocol version 12 was finalized; {REMEDY}"
MAX_LOGGED_HOSTS = 256

ROUTED_BY_KEY = ("eval", "evalsha", "object")
"""Envoy finds the keys of these commands. It routes all others by their first argument."""

ALWAYS_REFUSED = {
    "randomkey": "it would cover only one shard",
    "scan": "it would cover only one shard",
    "watch": "it would not protect the transaction",
}


def _find_hazard(command: Command) -> str:
    """Return why a command is safe only in a transaction, or "" if it is also safe on a shared connection."""
    if command.engine and command.engine.timeout_at:
        return "it could block the proxy's other clients"
    has_keys = command.keys.first or command.keys.is_movable
    if has_keys and command.keys.first != 1 and command.name not in ROUTED_BY_KEY:
        return "the proxy would send it to the wrong shard first, and later commands would overtake it"
    return ""


HAZARDS = {command.name: hazard for command in ENGINE_COMMANDS.values() if (hazard := _find_hazard(command))}
CHECKED = frozenset(name.encode() for name in ("select", *ALWAYS_REFUSED, *HAZARDS))


def is_removed(service: NodeService) -> bool:
    """Return whether the upgrade of all shards is finalized, so that no proxy may stay connected."""
    return service.capabilities.no_proxy_login and service.shards.common_capabilities.no_proxy_login


@lru_cache(MAX_LOGGED_HOSTS)
def _log_refusal(host: str) -> None:
    """Log once for each host. Envoy shows the error to none of its clients, and connects again for each request."""
    log.warning("refused the proxy login from %s, because protocol version 12 is finalized; %s", host, REMEDY)


def accept_login(session: Session, name: bytes) -> bytes:
    """Apply the rules if a login's `name` asks for them, and return the user's name. Raise CommandError if too late."""
    if name.startswith(LOGIN_PREFIX):
        if is_removed(session.service):
            session.command.is_last = True      # Envoy ignores the error, and would continue as the default user
            _log_refusal(session.info.host)
            raise CommandError(REMOVED)
        session.info.proxy_stage = ProxyStage.SERVING
        session.state.checked = CHECKED
    return name.removeprefix(LOGIN_PREFIX)


def note_refusal(session: Session, arguments: Sequence[bytes]) -> None:
    """End the connection if a limit has refused its login, which Envoy ignores and never repeats."""
    if arguments[0].lower() in (b"auth", b"hello") and any(each.startswith(LOGIN_PREFIX) for each in arguments[1:4]):
        session.command.is_last = True


def check(session: Session, command: Command, arguments: Sequence[bytes]) -> None:
    """Raise CommandError if a proxy's connection may not execute or queue the command."""
    if session.info.proxy_stage is ProxyStage.AFTER_TRANSACTION:
        # Envoy drops a MULTI that follows, and sends that transaction's commands here, where they would run one by one.
        raise CommandError("ERR through a proxy, wait for the reply to EXEC or DISCARD before sending another command")
    if command.name == "select" and arguments[1] != b"0":
        raise CommandError("ERR SELECT through a proxy is limited to database 0, because its clients share connections")
    if reason := ALWAYS_REFUSED.get(command.name):
        raise CommandError(f"ERR {command.name.upper()} is not supported through a proxy: {reason}; {REMEDY}")
    if not session.queue.is_open and (hazard := HAZARDS.get(command.name)):
        name = command.name.upper()
        raise CommandError(f"ERR {name} is not supported through a proxy outside MULTI: {hazard}; {REMEDY}")
