"""The SCRIPT command. The engine has EVAL and EVALSHA, and the script cache.

A node caches the scripts that it has received since it started, including those that SCRIPT LOAD sent to other nodes.
It fetches other scripts from its peers (`script_sharing`). If no node has a script, EVALSHA returns NOSCRIPT, as Redis
does after a restart, and the client then sends the source.
"""

from collections.abc import Sequence

from fastkv._core.codes import Status
from fastkv._core.redis.commands.scripting import LOAD_SCRIPT
from fastkv._core.redis.declarations.command_spec import Spec
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.arguments import encode_array, is_flush_mode
from fastkv.api.redis.replies import OK, CommandError, Reply
from fastkv.api.redis.scripts.script_sharing import CHANNEL, MAX_FETCHES
from fastkv.api.redis.service_call import to_reply
from fastkv.api.redis.session import Session
from fastkv.service.requests.command_request import CommandRequest
from fastkv.service.requests.slices import in_chunks


async def load(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SCRIPT LOAD script: cache a script on all nodes and return its SHA-1."""
    request = CommandRequest([[LOAD_SCRIPT, arguments[0]]])
    reply = to_reply(await session.read(request, stale=True))       # the engine can pause a long compilation
    session.service.publish(CHANNEL, arguments[0])
    return reply


async def exists(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SCRIPT EXISTS sha1 …: return 1 for each script that is cached, otherwise 0."""
    found: list[int] = []
    async for names in in_chunks(arguments, MAX_FETCHES):
        await session.clients.scripts.fetch(names)
        found += (int(session.service.scripts.source(name) is not None) for name in names)
    return await encode_array(session, found)


async def flush(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SCRIPT FLUSH [ASYNC|SYNC]: evict the scripts of all users, on all nodes."""
    if not is_flush_mode(arguments):
        raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    await session.confirm_state()       # a node that has no link to the others could not tell them
    async with session.timeout(Status.OUTCOME_UNKNOWN):
        await session.clients.scripts.flushes.flush()
    return OK


async def kill(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SCRIPT KILL: return NOTBUSY, because scripts have a short time limit."""
    raise CommandError("NOTBUSY No scripts in execution right now.")


COMMANDS = (
    Command("script", -2, Spec(flags="", categories="scripting"), group=True),
    Command(
        "script|exists",
        -3,
        Spec(flags="noscript", tips="request_policy:all_shards response_policy:agg_logical_and"),
        on_session=exists,
    ),
    Command(
        "script|flush",
        -2,
        Spec(flags="noscript", tips="request_policy:all_nodes response_policy:all_succeeded"),
        on_session=flush,
        permission="members",
    ),
    Command(
        "script|kill",
        2,
        Spec(flags="noscript allow_busy", tips="request_policy:all_shards response_policy:one_succeeded"),
        on_session=kill,
    ),
    Command(
        "script|load",
        3,
        Spec(flags="noscript stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
        on_session=load,
    ),
)
