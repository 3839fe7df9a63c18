"""Holds the replies that name a primary until the other nodes would give the same (docs/adr/0114)."""

from fastkv._core.codes import Status
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.session import Session

ROLE_COMMANDS = frozenset({b"info", b"role"})
CLOSED_WHILE_HELD = b"the connection is closing while this node is still starting; nothing was done"


def is_uninformed(session: Session) -> bool:
    """Return whether this is a cluster client of a node that has just started, and has yet to learn the primaries."""
    masters = session.clients.masters
    if not session.info.on_cluster_port or not masters.is_new:
        return False
    return masters.is_starting or not session.service.topology.has_polled


async def wait_until_informed(session: Session, name: bytes) -> CommandError | None:
    """Hold a command at a node that has just started. On the cluster port, each may be answered with MOVED.

    Return a refusal if the connection ends meanwhile. A client that has given up may have resent the command elsewhere.
    """
    masters = session.clients.masters

    def must_wait() -> bool:
        lacks_role = masters.is_new and masters.report.master is None and name.lower() in ROLE_COMMANDS
        return lacks_role or is_uninformed(session)

    if not must_wait():
        return None
    await masters.wait_until(lambda _: not must_wait() or not session.connection.may_wait, masters.start_s)
    if session.connection.may_wait or name.lower() in ROLE_COMMANDS:
        return None
    return error_for_status(Status.TIMEOUT, CLOSED_WHILE_HELD)


async def wait_for_agreement(session: Session) -> None:
    """Wait briefly while the master changes."""
    masters = session.clients.masters
    if not session.command.in_exec:
        await masters.wait_until(lambda topology: topology.is_agreed, masters.stall_s)
