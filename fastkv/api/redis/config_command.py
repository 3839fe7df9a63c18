"""The CONFIG command: node settings under their Redis names. See docs/configuration.md for fastkv's own settings."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from fastkv._core.redis.workspace import MAX_REQUEST_S
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.globs import glob
from fastkv.api.redis.info import counters
from fastkv.api.redis.limits import check_lookups
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply, printable
from fastkv.api.redis.session import Session

NOTIFICATIONS = "notify-keyspace-events"
EVENT_CLASSES = b"Ag$lshzxeKEtmdn"


def _values(session: Session) -> Mapping[str, object]:
    """Return the settings. Every write is synced to disk before its reply, and keys are never evicted."""
    limits = session.service.config.limits
    return {
        "appendfsync": "always",
        "appendonly": "yes",
        "busy-reply-threshold": int(MAX_REQUEST_S * 1000),
        "databases": limits.databases,
        "lua-time-limit": int(MAX_REQUEST_S * 1000),
        "maxclients": limits.connections,
        "maxmemory": 0,
        "maxmemory-policy": "noeviction",
        NOTIFICATIONS: "AKE",
        "proto-max-bulk-len": limits.value_bytes,
        "save": "",
        "stream-node-max-entries": 100,
        "tcp-keepalive": session.service.config.server.tcp_keepalive_s,
        "timeout": 0,
    }


async def get(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CONFIG GET pattern …: return the matching settings."""
    check_lookups(arguments)
    patterns = [glob(argument, ignore_case=True) for argument in arguments]
    shown = {name.encode(): str(value).encode() for name, value in _values(session).items()}
    return {name: value for name, value in shown.items() if any(pattern.fullmatch(name) for pattern in patterns)}


async def set_config(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CONFIG SET name value …: accept only the current values, because settings cannot change at run time."""
    if len(arguments) % 2:
        raise CommandError(SYNTAX_ERROR)
    values = _values(session)
    for name, value in zip(arguments[::2], arguments[1::2], strict=True):
        shown = printable(name.lower())
        if shown not in values:
            original = printable(name)
            raise CommandError(f"ERR Unknown option or number of arguments for CONFIG SET - '{original}'")
        if shown == NOTIFICATIONS:      # always on, so any selection of events is already in effect
            if value.translate(None, EVENT_CLASSES):
                raise CommandError(
                    f"ERR CONFIG SET failed (possibly related to argument '{shown}') - Invalid event class character. "
                    f"Use '{EVENT_CLASSES.decode()}'."
                )
        elif value.lower() != str(values[shown]).encode():
            raise CommandError(
                f"ERR CONFIG SET failed (possibly related to argument '{shown}') - can't set immutable config"
            )
    return OK


async def reset_statistics(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CONFIG RESETSTAT: reset this node's counters in INFO. The Prometheus metrics are not affected."""
    session.clients.stats_at_reset = counters(session)
    return OK


COMMANDS = (
    Command("config", -2, group=True),
    Command("config|get", -3, on_session=get),
    Command("config|resetstat", 2, on_session=reset_statistics, permission="members"),
    Command("config|set", -4, on_session=set_config),
)
