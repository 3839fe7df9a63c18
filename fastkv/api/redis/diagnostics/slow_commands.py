"""Describes Redis commands for the slow log and MONITOR."""

from __future__ import annotations

from fastkv._core.redis.activity import SLOW_ARGUMENT_BYTES
from fastkv.codec import escape_bytes
from fastkv.service.diagnostics import latency
from fastkv.service.diagnostics.slow_log import SlowClient
from fastkv.service.node_service import NodeService

PUBLIC_WORDS = {b"auth": 1, b"hello": 2, b"acl": 2, b"config": 2, b"sentinel": 2, b"debug": 1}
"""The commands whose later arguments may be passwords."""


def redact(arguments: list[bytes]) -> list[bytes]:
    """Return a known command without the arguments that may be secret."""
    name = arguments[0].lower()
    count = PUBLIC_WORDS.get(name, len(arguments))
    if name == b"hello" and arguments[1:2] not in ([b"2"], [b"3"]):
        count = 1
    return arguments[:count] + [b"(redacted)"] * (len(arguments) - count)


def log_slow_command(service: NodeService, label: bytes, db: int, words: list[bytes], took_us: int) -> None:
    """Record an abbreviated command. `label` is `ClientState.label`, and may be empty."""
    details: dict[str, object] = {"db": db}
    if words[0].lower() in (b"evalsha", b"evalsha_ro") and (source := service.commands.scripts.source(words[1])):
        details["script"] = escape_bytes(b" ".join(source[: 4 * SLOW_ARGUMENT_BYTES].split())[:SLOW_ARGUMENT_BYTES])
    client = SlowClient(*label.decode(errors="replace").split(" ", 2))
    service.diagnostics.slow_log.add("redis", client, words, took_us, **details)
    service.diagnostics.latency.add(latency.COMMAND, took_us / 1e6)
