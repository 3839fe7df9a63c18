"""Sends Redis clients to another node when this node or a peer cannot serve (docs/adr/0052).

Clients look for a new master on one of two signals. Most do when their connection closes, so a node that cannot serve
closes its connections. Others, such as Jedis, wait for `+switch-master`, so the remaining nodes publish that.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection

from fastkv.api.redis.commands.sentinel import SWITCH_MASTER, address_of
from fastkv.api.redis.discovery import choose_master, serving_nodes
from fastkv.api.redis.globs import matches
from fastkv.api.redis.replies import Push, encode
from fastkv.api.redis.session import Session
from fastkv.node import NodeStatus
from fastkv.service.interface import Service

log = logging.getLogger(__name__)

CHECK_INTERVAL_S = 0.25
MIN_GRACE_S = 3.0
GRACE_ELECTIONS = 3
"""Connections survive an outage of this many election timeouts, or of MIN_GRACE_S if that is longer."""


class FailoverMonitor:
    """Checks which nodes can serve, while there are `sessions`. `disconnect` closes one after its pending replies."""

    def __init__(self, service: Service, sessions: Collection[Session], disconnect: Callable[[Session], None]) -> None:
        self._service = service
        self._sessions = sessions
        self._disconnect = disconnect
        self._timer: asyncio.TimerHandle | None = None
        self._serving: set[str] = set()
        """The nodes that clients may still regard as their master."""
        self._outage_since: float | None = None
        self._logged = False

    def start(self) -> None:
        """Start checking, unless that is already in progress."""
        if self._timer is None:
            self._serving = {member.node_id for member in self._service.status().membership.members}
            self._outage_since, self._logged = None, False
            self._schedule()

    def stop(self) -> None:
        """Stop checking."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _schedule(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if self._sessions:
            self._schedule()
            self.check(self._service.status(), time.monotonic())

    def check(self, status: NodeStatus, now: float) -> None:
        """Announce the nodes that have stopped serving, and disconnect clients if this node is one of them."""
        master = choose_master(status)
        if master is not None:
            serving = {master, *serving_nodes(status)}
            for lost in sorted(self._serving - serving):
                self._announce(status, lost, master)
            self._serving = serving
        if master == status.node_id:
            self._outage_since, self._logged = None, False
            return
        if self._outage_since is None:
            self._outage_since = now
        grace_s = max(MIN_GRACE_S, GRACE_ELECTIONS * self._service.config.raft.election_timeout_ms / 1000)
        if now - self._outage_since >= grace_s:
            # With a full disk the node still serves reads, so a client that returns to it may stay.
            serves_reads = bool(status.leader) and not status.alarm
            self._disconnect_opened_before(self._outage_since if serves_reads else now - grace_s, status)

    def _disconnect_opened_before(self, moment: float, status: NodeStatus) -> None:
        for session in list(self._sessions):
            reads_locally = session.stale and not session.subscription_count and not status.alarm
            listens = session.on_sentinel_port or SWITCH_MASTER in session.channels
            if session.started_at <= moment and not reads_locally and not listens:
                if not self._logged:
                    self._logged = True
                    log.warning("closing Redis connections so that clients try another node: this node cannot serve")
                self._disconnect(session)

    def _announce(self, status: NodeStatus, lost: str, master: str) -> None:
        """Publish `+switch-master` to this node's subscribers. Patterns match it only on Sentinel connections."""
        config = self._service.config
        new = address_of(config, status, master)
        old = address_of(config, status, lost) if lost in {each.node_id for each in status.membership.members} else new
        text = b" ".join([config.cluster.name.encode(), *old, *new])
        for session in list(self._sessions):
            if SWITCH_MASTER in session.channels:
                session.push_message(encode(Push((b"message", SWITCH_MASTER, text)), session.protocol))
            if session.on_sentinel_port or session.used_sentinel:
                for pattern in session.patterns:
                    if matches(pattern, SWITCH_MASTER):
                        push = Push((b"pmessage", pattern, SWITCH_MASTER, text))
                        session.push_message(encode(push, session.protocol))
