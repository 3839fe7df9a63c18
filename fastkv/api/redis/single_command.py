"""Executes one command for a client of another API, on a Redis connection of its own.

The command takes the path of any other, so permissions, limits, MONITOR and the slow log apply to it unchanged.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence

from fastkv._core.redis.connection.redis_connection import RedisConnection
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.command_flags import flags_of
from fastkv.wire.resp import encode_command

CONNECTION_COMMANDS = frozenset({
    "asking", "auth", "client|caching", "client|no-evict", "client|no-touch", "client|reply", "client|setinfo",
    "client|setname", "client|tracking", "discard", "exec", "hello", "monitor", "multi", "psubscribe", "psync",
    "punsubscribe", "quit", "readonly", "readwrite", "replconf", "reset", "select", "ssubscribe", "subscribe",
    "sunsubscribe", "sync", "unsubscribe", "unwatch", "watch",
})  # fmt: skip
"""The commands whose effect would end with the connection."""
REPORTS = frozenset({
    "acl|cat", "acl|dryrun", "acl|getuser", "acl|list", "acl|users", "acl|whoami", "client|list", "cluster|info",
    "cluster|keyslot", "cluster|nodes", "cluster|shards", "cluster|slots", "command", "command|count", "command|docs",
    "command|getkeys", "command|info", "command|list", "config|get", "echo", "info", "latency|histogram",
    "latency|history", "latency|latest", "module|list", "ping", "pubsub|channels", "pubsub|numpat", "pubsub|numsub",
    "role", "script|exists", "slowlog|get", "slowlog|len", "time",
})  # fmt: skip
"""The commands that change nothing, but lack the flag `readonly` because they read no key."""


def needs_connection(command: Command, arguments: Sequence[bytes]) -> bool:
    """Return whether a command changes its connection, or may block it."""
    return command.name in CONNECTION_COMMANDS or bool(command.find_timeout(arguments))


def only_reads(command: Command) -> bool:
    """Return whether a command changes nothing, whatever its arguments."""
    return command.name in REPORTS or command.name.endswith("|help") or "readonly" in flags_of(command)


async def execute(connect: Callable[[], RedisConnection], arguments: Sequence[bytes]) -> bytes:
    """Return the reply in RESP2. It is empty if the node has closed the connection without one."""
    client_end, server_end = socket.socketpair()
    reader, writer = await asyncio.open_connection(sock=client_end)
    try:
        await asyncio.get_running_loop().connect_accepted_socket(connect, server_end)
        writer.write(encode_command(arguments))
        writer.write_eof()
        return await reader.read()
    except ConnectionError:
        return b""
    finally:
        writer.close()
