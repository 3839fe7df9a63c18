"""The CONFIG command: node settings under their Redis names. See docs/configuration.md for fastkv's own settings."""

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.redis.declarations.command_spec import CONTAINER, Spec
from fastkv._core.state.capacity.quotas import MAX_QUOTA_BYTES, POLICY_NAMES
from fastkv.api.redis.command_table import Command, unsupported
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.commands.info import counters, memory_settings
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.globs import matching
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply, printable
from fastkv.api.redis.session import Session
from fastkv.config.names import REDIS_NAMES
from fastkv.config.parsers import SIZES
from fastkv.config.settings import MAX_REDIS_TIMEOUT_S
from fastkv.service.diagnostics import live_settings

NOTIFICATIONS = "notify-keyspace-events"
EVENT_CLASSES = b"Ag$lshzxeKEtmdn"
REPLICATED = (b"maxmemory", b"maxmemory-policy")
"""The settings that change through the log."""
LIVE_SETTINGS = {
    **{name: own for name, own in REDIS_NAMES.items() if own in live_settings.NAMES},
    **{own: own for own in live_settings.NAMES},
}
MEMORY_UNITS = {
    b"": 1, b"b": 1, b"k": 10**3, b"kb": 1 << 10, b"m": 10**6, b"mb": 1 << 20, b"g": 10**9, b"gb": 1 << 30,
    **{unit.encode(): size for unit, size in SIZES.items() if "i" in unit},
}  # fmt: skip
"""Redis' units, in which `gb` is a power of 1024, and the unambiguous `Gi` and `GiB`."""


def _values(session: Session) -> Mapping[str, object]:
    """Return the settings. Every write is synced to disk before its reply."""
    limits, (quota_bytes, policy) = session.service.config.limits, memory_settings(session)
    live = {name: session.service.settings.values[own] for name, own in LIVE_SETTINGS.items()}
    return {
        **live,
        "loglevel": "notice" if live["loglevel"] == "info" else live["loglevel"],
        "appendfsync": "always",
        "appendonly": "yes",
        "bind": session.service.config.server.host,
        "busy-reply-threshold": limits.request_duration_ms,
        "client-query-buffer-limit": limits.pipeline_bytes,
        "cluster-allow-replica-migration": "no",
        "cluster-enabled": "yes" if session.info.on_cluster_port else "no",
        "cluster-replica-no-failover": "no",
        "cluster-require-full-coverage": "no",
        "cluster-slave-no-failover": "no",
        "daemonize": "no",
        "databases": limits.databases,
        "hll-sparse-max-bytes": 3000,
        "lua-time-limit": limits.request_duration_ms,
        "maxclients": limits.connections,
        "maxmemory": quota_bytes,
        "maxmemory-clients": session.clients.budget.client_bytes,
        "maxmemory-policy": policy,
        NOTIFICATIONS: "AKE",
        "port": session.info.local_port,
        "proto-max-bulk-len": limits.value_bytes,
        "replica-read-only": "no",      # or StackExchange.Redis fails a write that MOVED sends to a former replica
        "save": "",
        "slave-read-only": "no",
        "stream-node-max-entries": 100,
        "tcp-keepalive": session.service.config.server.tcp_keepalive_s,
    }


async def get(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CONFIG GET pattern …: return the matching settings."""
    session.info.checked_read_only |= list(arguments) in ([b"replica-read-only"], [b"slave-read-only"])
    names = [name.encode() for name in _values(session)]
    wanted = {name for pattern in arguments for name in await matching(pattern.lower(), names)}
    if not wanted.isdisjoint(REPLICATED):
        await session.service.catch_up.wait()
    return {name.encode(): str(value).encode() for name, value in _values(session).items() if name.encode() in wanted}


async def set_config(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CONFIG SET name value …: change the selected database's quota or policy, or a live setting of all nodes."""
    if len(arguments) % 2:
        raise CommandError(SYNTAX_ERROR)
    values = _values(session)
    quota: dict[str, object] = {}
    live: dict[str, object] = {}
    seen = set()
    for name, value in zip(arguments[::2], arguments[1::2], strict=True):
        shown = printable(name.lower())
        if shown not in values:
            original = printable(name)
            raise CommandError(f"ERR Unknown option or number of arguments for CONFIG SET - '{original}'")
        if shown in seen:
            raise _invalid(shown, "duplicate parameter")
        seen.add(shown)
        if shown == NOTIFICATIONS:      # always on, so any selection of events is already in effect
            if value.translate(None, EVENT_CLASSES):
                raise _invalid(shown, f"Invalid event class character. Use '{EVENT_CLASSES.decode()}'.")
        elif shown == "timeout":        # anyone may confirm its value, as libraries do when they start
            may_set = session.caller.has_permission("members") and not session.has_other_shards
            if (seconds := _parse_timeout(value)) != values[shown] or may_set:
                live[LIVE_SETTINGS[shown]] = seconds
        elif shown in LIVE_SETTINGS:
            live[LIVE_SETTINGS[shown]] = _parse_live(shown, printable(value.lower()))
        elif shown == "maxmemory":
            quota["bytes"] = _parse_memory(value)
        elif shown == "maxmemory-policy":
            quota["policy"] = printable(value.lower())
            if quota["policy"] not in POLICY_NAMES:
                raise _invalid(shown, f"argument(s) must be one of the following: {', '.join(POLICY_NAMES)}")
        elif value.lower() != str(values[shown]).encode().lower():
            raise _invalid(shown, "can't set immutable config")
    if quota:
        await _set_quota(session, quota)
    if live:
        response = await _administer(session, {"do": "configure", "settings": live})
        if silent := ", ".join(set(response["missing"]) & set(session.service.peers.linked)):
            raise CommandError(f"UNCERTAIN {silent} did not confirm the change; repeat it", Status.OUTCOME_UNKNOWN.name)
    return OK


def _parse_live(name: str, text: str) -> object:
    try:
        return live_settings.parse_setting(LIVE_SETTINGS[name], text)
    except ValueError as error:
        raise _invalid(name, str(error)) from None


def _parse_timeout(text: bytes) -> int:
    seconds = parse_int64(text, str(_invalid("timeout", "argument couldn't be parsed into an integer")))
    if not 0 <= seconds <= MAX_REDIS_TIMEOUT_S:
        raise _invalid("timeout", f"argument must be between 0 and {MAX_REDIS_TIMEOUT_S} inclusive")
    return seconds


def _invalid(name: str, reason: str) -> CommandError:
    return CommandError(f"ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")


def _parse_memory(text: bytes) -> int:
    match = re.fullmatch(rb"([0-9]{1,19})([a-z]*)", text.lower())
    if match is None or match[2] not in MEMORY_UNITS or int(match[1]) * MEMORY_UNITS[match[2]] > MAX_QUOTA_BYTES:
        raise _invalid("maxmemory", "argument must be a memory value")
    return int(match[1]) * MEMORY_UNITS[match[2]]


async def _set_quota(session: Session, changes: Mapping[str, object]) -> None:
    """Change the quota through the log. Anyone may confirm the defaults, as libraries do when they start."""
    db, service = session.require_db(), session.service
    await session.confirm_state()
    if db not in service.status().quotas and all(value in (0, POLICY_NAMES[0]) for value in changes.values()):
        return
    await _administer(session, {"do": "quota", "db": db, **changes})


async def _administer(session: Session, request: dict[str, Any]) -> dict[str, Any]:
    if session.has_other_shards:
        command = "quota set" if request["do"] == "quota" else "config set"
        raise CommandError(
            f"ERR CONFIG SET would change only shard {session.service.shards.name}; "
            f"use `fastkv {command} --shard NAME` or the cluster port for each shard", Status.SHARDED.name,
        )  # fmt: skip
    result: asyncio.Future[tuple[int, dict[str, Any]]] = asyncio.get_running_loop().create_future()
    session.service.admin(session.caller, request, lambda *reply: None if result.done() else result.set_result(reply))
    async with session.timeout(Status.OUTCOME_UNKNOWN):
        status, response = await result
    if status != Status.OK:
        raise error_for_status(status, response["error"].encode())
    return response


async def reset_statistics(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CONFIG RESETSTAT: reset this node's counters in INFO. The Prometheus metrics are not affected."""
    session.clients.stats_at_reset = counters(session)
    session.clients.stats.reset_latencies()
    return OK


COMMANDS = (
    Command("config", -2, CONTAINER, group=True),
    Command("config|get", -3, Spec(flags="admin noscript loading stale"), on_session=get),
    Command(
        "config|resetstat",
        2,
        Spec(flags="noscript loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
        on_session=reset_statistics,
        permission="members",
    ),
    unsupported(
        "config|rewrite",
        2,
        Spec(flags="admin noscript loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
        "edit the configuration file, and check it with `fastkv config check`",
    ),
    Command(
        "config|set",
        -4,
        Spec(flags="admin noscript loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
        on_session=set_config,
    ),
)
