"""Server commands: WAIT and others."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.replies import CommandError, Reply
from fastkv.api.redis.session import Session


async def wait(session: Session, arguments: Sequence[bytes]) -> Reply:
    """WAIT replicas timeout: return the minimum number of replicas that have this connection's writes on disk."""
    parse_int64(arguments[0])
    if parse_int64(arguments[1], "ERR timeout is not an integer or out of range") < 0:
        raise CommandError("ERR timeout is negative")
    return session.service.cluster_status()["cluster_size"] // 2


async def debug(session: Session, arguments: Sequence[bytes]) -> Reply:
    """DEBUG."""
    raise CommandError(
        'ERR DEBUG command not allowed. If the enable-debug-command option is set to "local", you can run it from a '
        "local connection, otherwise you need to set this option in the configuration file, and then restart the "
        "server."
    )


COMMANDS = (
    Command("debug", -2, on_session=debug),
    Command("wait", 3, on_session=wait),
)
