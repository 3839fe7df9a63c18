"""Sends Redis clients to another node when the master changes or this node cannot serve (docs/adr/0052).

Clients look for a new master on one of two signals. Most do when their connection closes, so a node that cannot serve
closes its connections. Others, such as Jedis, wait for an event, so every node publishes those of a sentinel.
"""

import asyncio
import logging
import time
from collections.abc import Callable

from fastkv.api.redis.globs import matches
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN
from fastkv.api.redis.session import ClientRegistry, Session
from fastkv.api.redis.topology.master import Health, Topology, can_serve
from fastkv.api.redis.topology.sentinel_events import EVENT_NAMES, events_between
from fastkv.rdb.lost_keys import LOST_KEYS_OPTION

log = logging.getLogger(__name__)

CHECK_INTERVAL_S = 0.5
UNSETTLED_INTERVAL_S = 0.05
HAND_OVER_S = 1.0
MIN_GRACE_S = 3.0
GRACE_ELECTIONS = 3
"""Connections survive an outage of this many election timeouts, or of MIN_GRACE_S if that is longer."""


class FailoverMonitor:
    """Keeps the master up to date, and tells the clients. `disconnect` closes a session after its pending replies."""

    def __init__(self, clients: ClientRegistry, disconnect: Callable[[Session], None]) -> None:
        self._config, self._masters, self._sessions = clients.service.config, clients.masters, clients.sessions.values()
        self._disconnect = disconnect
        self._timer: asyncio.Handle | None = None
        self._announced: Topology | None = None
        self._outage_since: float | None = None
        self._checked_at = 0.0
        self._logged = False

    def start(self) -> None:
        """Start checking."""
        self._schedule(0)

    def stop(self) -> None:
        """Stop checking."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def check_soon(self) -> None:
        """Check without waiting for the interval, because a link, the leader or a report has changed."""
        if self._timer is not None:
            self._schedule(0)

    async def hand_over(self) -> None:
        """Wait until the nodes name another master than this stopping node, and tell the subscribers."""
        deadline = time.monotonic() + HAND_OVER_S
        while time.monotonic() < deadline:
            topology = self._masters.update()
            self._announce(topology)
            status, master = topology.status, topology.master
            is_master = master is not None and master.node_id == status.node_id
            if status.leader in ("", status.node_id) or (topology.is_agreed and not is_master):
                return
            await asyncio.sleep(UNSETTLED_INTERVAL_S)

    def _schedule(self, delay_s: float) -> None:
        self.stop()
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._on_timer)

    def _on_timer(self) -> None:
        topology = self._masters.update()
        self._schedule(CHECK_INTERVAL_S if topology.is_settled else UNSETTLED_INTERVAL_S)
        self.check(topology, time.monotonic())

    def check(self, topology: Topology, now: float) -> None:
        """Publish what has changed, and disconnect the clients if this node has been unable to serve for long."""
        self._announce(topology)
        if self._masters.is_stopping:
            return
        status = topology.status
        serves_reads = bool(status.leader) and can_serve(status)
        lacks_space = status.disk_exhausted and any(node.health == Health.SERVING for node in topology.nodes.values())
        if serves_reads and self._masters.is_out_of_service:
            self._masters.is_out_of_service = False
            self._send_away(lambda session: session.info.needs_master)       # they remember that this node was not one
        if serves_reads and not lacks_space:
            self._outage_since, self._logged = None, False
            return
        grace_s = max(MIN_GRACE_S, GRACE_ELECTIONS * self._config.raft.election_timeout_ms / 1000)
        if self._outage_since is None or now - self._checked_at > grace_s:      # it may have served before a pause
            self._outage_since = now
        since, self._checked_at = self._outage_since, now
        if now - since < grace_s:
            return
        if serves_reads:        # so a client that returns may stay, and the sentinel still works
            self._send_away(lambda each: each.info.started_at <= since and not (_reads_locally(each) or _listens(each)))
        else:
            self._masters.is_out_of_service, is_unusable = True, bool(status.alarm) or status.is_superseded
            before = now - grace_s
            self._send_away(lambda each: each.info.started_at <= before and not _may_stay(each, is_unusable))

    def _send_away(self, applies: Callable[[Session], bool]) -> None:
        for session in list(filter(applies, self._sessions)):
            if not self._logged:
                self._logged = True
                log.warning("closing Redis connections so that clients try another node: this node cannot serve")
            self._disconnect(session)

    def _announce(self, new: Topology) -> None:
        if not new.is_current:
            return
        old, self._announced = self._announced or new, new
        if old.master and new.master and old.master.node_id != new.master.node_id:
            log.info("the master for Redis clients changed from %s to %s", old.master.node_id, new.master.node_id)
        for on_sentinel_port in (False, True) if self._sessions else ():
            for channel, text in events_between(self._config, old, new, on_sentinel_port=on_sentinel_port):
                for session in [each for each in self._sessions if each.info.on_sentinel_port == on_sentinel_port]:
                    _deliver(session, channel, text.encode())


def _may_stay(session: Session, is_unusable: bool) -> bool:
    """Return whether a node without a leader is still of use to a client."""
    return LOST_KEYS_OPTION in session.info.sync_options or (_reads_locally(session) and not is_unusable)


def _reads_locally(session: Session) -> bool:
    return session.state.stale and not session.subscriber.count


def _listens(session: Session) -> bool:
    names = session.subscriber.names
    return session.info.on_sentinel_port or any(names[kind].keys() & EVENT_NAMES for kind in (CHANNEL, PATTERN))


def _deliver(session: Session, channel: bytes, text: bytes) -> None:
    """Send an event to a session that has subscribed to it. An application's patterns, such as `*`, do not match."""
    if channel in session.subscriber.names[CHANNEL]:
        session.subscriber.send(b"message", channel, text)
    asks_sentinel = session.info.on_sentinel_port or session.info.used_sentinel
    for pattern in list(session.subscriber.names[PATTERN]):
        if (asks_sentinel or pattern in EVENT_NAMES) and matches(pattern, channel):
            session.subscriber.send(b"pmessage", pattern, channel, text)
