"""Holds the replies that name a primary until the other nodes would give the same (docs/adr/0114)."""

from __future__ import annotations

from fastkv.api.redis.session import Session

ROLE_COMMANDS = frozenset({b"info", b"role"})


def is_uninformed(session: Session) -> bool:
    """Return whether this is a cluster client of a node that has just started, and has yet to learn the primaries."""
    masters = session.clients.masters
    if not session.info.on_cluster_port or not masters.is_new:
        return False
    return masters.is_starting or not session.service.shards.topology.has_polled


async def wait_until_informed(session: Session, name: bytes) -> None:
    """Hold a command at a node that has just started. On the cluster port, each may be answered with MOVED."""
    masters = session.clients.masters

    def must_wait() -> bool:
        lacks_role = masters.is_new and masters.report.master is None and name.lower() in ROLE_COMMANDS
        return lacks_role or is_uninformed(session)

    if must_wait():
        await masters.wait_until(lambda _: not must_wait() or not session.connection.may_wait, masters.start_s)


async def wait_for_agreement(session: Session) -> None:
    """Wait briefly while the master changes."""
    masters = session.clients.masters
    if not session.command.in_exec:
        await masters.wait_until(lambda topology: topology.is_agreed, masters.stall_s)
