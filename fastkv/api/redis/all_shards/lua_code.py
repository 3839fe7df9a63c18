"""FUNCTION and SCRIPT on all shards.

Each shard has its own copy of the libraries, so a failure can leave them different. Repeating the change completes it,
and until then the reads fail.
"""

import re
from collections.abc import Sequence
from functools import partial

from fastkv._core.codes import Status
from fastkv.api.redis.all_shards import gather
from fastkv.api.redis.replies import CommandError, EncodedReply, Reply
from fastkv.api.redis.service_call import to_reply
from fastkv.api.redis.session import Session
from fastkv.service.requests.command_request import CommandRequest
from fastkv.wire.resp import parse_reply
from fastkv.wire.shards import Part

CHANGES = (b"load", b"delete", b"flush", b"restore")
READS = (b"list", b"dump", b"stats")
_REPETITION = re.compile(r"ERR Library (\S+ already exists|not found)")


async def function(session: Session, arguments: list[bytes]) -> Reply:
    """Change the libraries of all shards, or read those of this one if all have the same."""
    subcommand = arguments[1].lower()
    here = partial(_run_here, session, arguments)
    if subcommand in CHANGES:
        reply, was_repeated = await gather.write(session, arguments, 0, here, _REPETITION.fullmatch)
        if was_repeated and subcommand != b"delete":        # the existing library may have other code
            pattern = parse_reply(reply) if subcommand == b"load" else b"*"
            if problem := await _find_difference(session, pattern):
                raise CommandError(f"UNCERTAIN only some shards have changed: {problem}", Status.OUTCOME_UNKNOWN.name)
        return EncodedReply(reply)
    own = await here()
    if subcommand in READS and (problem := await _find_difference(session, _listed_pattern(arguments))):
        raise CommandError(f"ERR {problem}")
    return own


async def _run_here(session: Session, arguments: list[bytes]) -> Reply:
    return to_reply(await session.write(CommandRequest([arguments], 0, session.state.protocol)))


def _listed_pattern(arguments: list[bytes]) -> bytes:
    """Return the pattern of the libraries that a valid read covers."""
    words = [word.lower() for word in arguments]
    return words[words.index(b"libraryname") + 1] if b"libraryname" in words else b"*"


async def _find_difference(session: Session, pattern: bytes) -> str:
    """Describe a matching library that is not the same on all shards. Return an empty string if there is none."""
    listed = [set(map(tuple, each)) for each in await gather.read_values(session, Part.LIBRARIES, [pattern])]
    if differing := set.union(*listed) - set.intersection(*listed):
        name = min(differing)[0].decode()
        return f"the library '{name}' differs between shards; use FUNCTION LOAD REPLACE, or FUNCTION DELETE {name}"
    return ""


async def load_script(session: Session, words: Sequence[bytes], here: gather.Here) -> Reply:
    """Cache a script on all shards. Like a read, that can be repeated at will."""
    return EncodedReply((await gather.read(session, Part.COMMAND, words, 0, here))[0])


async def flush_scripts(session: Session, words: Sequence[bytes], here: gather.Here) -> Reply:
    """Evict the scripts of all shards."""
    return EncodedReply((await gather.write(session, words, 0, here))[0])
