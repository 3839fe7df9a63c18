"""What a connection from Envoy may not do, because Envoy shares it among its clients; see docs/adr/0110.

Envoy asks for these rules with a prefix of its user name. It opens a separate connection for each transaction.
"""

from collections.abc import Sequence

from fastkv.api.redis.client_info import ProxyStage
from fastkv.api.redis.command_table import ENGINE_COMMANDS, Command
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.session import Session

LOGIN_PREFIX = b"proxy\t"
"""No user's name has a tab."""

ROUTED_BY_KEY = ("eval", "evalsha", "object")
"""Envoy finds the keys of these commands. It routes all others by their first argument."""

ALWAYS_REFUSED = {
    "randomkey": "it would cover only one shard; use a Redis Cluster client",
    "scan": "it would cover only one shard; use KEYS, or a Redis Cluster client",
    "watch": "it would not protect the transaction; use a script",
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


def accept_login(session: Session, name: bytes) -> bytes:
    """Apply the rules if a login's `name` asks for them, and return the user's name."""
    if name.startswith(LOGIN_PREFIX):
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
        raise CommandError(f"ERR {command.name.upper()} is not supported through a proxy: {reason}")
    if not session.queue.is_open and (hazard := HAZARDS.get(command.name)):
        raise CommandError(
            f"ERR {command.name.upper()} is not supported through a proxy outside MULTI: {hazard}; "
            "use a Redis Cluster client"
        )
