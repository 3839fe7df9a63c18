"""Describes Redis commands for the slow log and MONITOR."""

import re
from collections.abc import Sequence
from itertools import takewhile

from fastkv._core.redis.connection.activity import SLOW_ARGUMENT_BYTES
from fastkv._core.redis.declarations.command_table import COMMANDS
from fastkv.codec import escape_bytes
from fastkv.service.diagnostics import latency
from fastkv.service.diagnostics.slow_log import SlowClient, logged_key
from fastkv.service.node_service import NodeService

PUBLIC_WORDS = {b"auth": 1, b"hello": 2, b"acl": 2, b"config": 2, b"sentinel": 2, b"debug": 1}
"""The commands whose later arguments may be passwords."""
OMITTED = re.compile(rb"\.\.\. \((\d{1,10}) more arguments\)")
MAX_OMITTED = 10_000


def redact(arguments: list[bytes]) -> list[bytes]:
    """Return a known command without the arguments that may be secret."""
    name = arguments[0].lower()
    count = PUBLIC_WORDS.get(name, len(arguments))
    if name == b"hello" and arguments[1:2] not in ([b"2"], [b"3"]):
        count = 1
    return arguments[:count] + [b"(redacted)"] * (len(arguments) - count)


def find_keys(words: list[bytes]) -> Sequence[bytes]:
    """Return the keys in an abbreviated command or transaction. Those that were left out are empty."""
    if words[0] == b"EXEC":     # each word is a command with its first argument
        in_db = takewhile(lambda word: not word.lower().startswith(b"select "), words)
        steps = [(COMMANDS.get(name.lower()), first) for name, _, first in (word.partition(b" ") for word in in_db)]
        return [first for step, first in steps if step and step.keys.first == 1 and step.name != b"spublish"]
    if omitted := OMITTED.fullmatch(words[-1]):     # some positions count from the end
        words = words[:-1] + [b""] * min(int(omitted[1]), MAX_OMITTED)
    command = COMMANDS.get(words[0].lower())
    if command is None or command.name == b"spublish" or len(words) < abs(command.arity):
        return ()
    return command.keys.find(words) or ()


def log_slow_command(service: NodeService, label: bytes, db: int, words: list[bytes], took_us: int) -> None:
    """Record an abbreviated command. `label` is `ClientState.label`, and may be empty."""
    details: dict[str, object] = {"db": db, "keys": [
        logged_key(key[:SLOW_ARGUMENT_BYTES], is_prefix=len(key) > SLOW_ARGUMENT_BYTES)
        for key in dict.fromkeys(find_keys(words)) if key
    ]}  # fmt: skip
    if words[0].lower() in (b"evalsha", b"evalsha_ro") and (source := service.scripts.source(words[1])):
        details["script"] = escape_bytes(b" ".join(source[: 4 * SLOW_ARGUMENT_BYTES].split())[:SLOW_ARGUMENT_BYTES])
    client = SlowClient(*label.decode(errors="replace").split(" ", 2))
    service.slow_log.add("redis", client, words, took_us, **details)
    service.latency.add(latency.COMMAND, took_us / 1e6)
