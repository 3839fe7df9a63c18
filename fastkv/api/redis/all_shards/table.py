"""The commands that cover all shards for a session with `spans_shards`.

SCRIPT EXISTS is not among them: a forwarded EVALSHA carries the source, so it works wherever this node has the script.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial, wraps

from fastkv._core.codes import Status
from fastkv.api.redis.all_shards import gather, keys, lua_code, subscribers
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.replies import CommandError, Reply
from fastkv.api.redis.session import Session

Handler = Callable[[Session, Sequence[bytes], gather.Here], Awaitable[Reply]]
"""Receives the whole command, and the function that executes it on this shard."""

FOR_ENGINE: dict[str, Callable[[Session, list[bytes]], Awaitable[Reply]]] = {
    "dbsize": keys.dbsize,
    "function": lua_code.function,
    "keys": keys.keys,
    "randomkey": keys.randomkey,
    "scan": keys.scan,
}
"""The handlers that take the place of the engine."""
FOR_SESSION: dict[str, Handler] = {
    "flushall": keys.flush,
    "flushdb": keys.flush,
    "pubsub|channels": subscribers.list_channels,
    "pubsub|numpat": subscribers.count_patterns,
    "pubsub|numsub": subscribers.count_subscribers,
    "pubsub|shardchannels": subscribers.list_channels,
    "pubsub|shardnumsub": subscribers.count_subscribers,
    "script|flush": lua_code.flush_scripts,
    "script|load": lua_code.load_script,
}
"""The handlers that wrap those of session commands."""
NAMES = frozenset({*FOR_ENGINE, *FOR_SESSION})
CHECKED = frozenset(name.encode() for name in (*FOR_ENGINE, "publish"))
"""The commands that a connection would otherwise execute itself, on its own shard."""


def wrap_session_commands(table: Mapping[bytes, Command]) -> dict[bytes, Command]:
    """Return the commands of `FOR_SESSION` with handlers that cover all shards if the session does."""
    return {name.encode(): _wrap(table[name.encode()], handler) for name, handler in FOR_SESSION.items()}


def _wrap(command: Command, on_all_shards: Handler) -> Command:
    on_session, name = command.on_session, command.name.encode().split(b"|")
    assert on_session is not None, "it is a session command"

    @wraps(on_session)      # COMMAND DOCS serves the docstring
    async def run(session: Session, arguments: Sequence[bytes]) -> Reply:
        here = partial(on_session, session, arguments)
        return await (on_all_shards(session, [*name, *arguments], here) if session.spans_shards else here())

    return command._replace(on_session=run)


def needs_all_shards(command: Command) -> bool:
    """Return whether a command covers all shards, although the engine would execute it in a transaction."""
    return command.name in NAMES and command.in_engine


def check_transaction(session: Session, command: Command) -> None:
    """Raise CROSSSLOT if a transaction would execute the command on only one of several shards."""
    if needs_all_shards(command) and session.has_other_shards:
        text = f"CROSSSLOT {command.name.upper()} covers all shards, but a transaction only one; send it outside MULTI"
        raise CommandError(text, Status.CROSS_SLOT.name)
