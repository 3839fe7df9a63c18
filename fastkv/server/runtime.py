"""Runs one node: connects the components from `builder` to sockets and runs the event loop.

Everything runs on the event loop except five tasks that may block on the disk: the WAL writer (a compiled thread
without the GIL), WAL segment preparation, checkpoints, reads of cold records, and the history's files. A tick never
waits for them. One more thread per peer sends BUSY while the loop is stalled.
"""

import asyncio
import contextlib
import dataclasses
import errno
import logging
import os
import socket
import sys
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

import uvloop

from fastkv._core.codes import Status
from fastkv._core.frontend.binary_connection import Role
from fastkv._core.state.memory import arena
from fastkv.api.binary.backup_sender import BackupServer
from fastkv.api.binary.server import BinaryServer
from fastkv.api.connection_limit import Abortable
from fastkv.api.http import HttpServer
from fastkv.api.redis.dispatch import CATALOG
from fastkv.api.redis.messaging.pubsub_registry import PubSubRegistry
from fastkv.api.redis.server import RedisServer
from fastkv.api.redis.topology.shard import list_endpoints
from fastkv.config import HostPort, NodeConfig, is_loopback
from fastkv.config.logging_setup import flush_logs, lost_lines, set_node_context, setup_logging
from fastkv.config.memory_budget import MemoryBudget, has_rlimit
from fastkv.errors import ConfigError, DamagedStore, DataElsewhere, FastKVError
from fastkv.node import Addresses, Node, Transport
from fastkv.offline import rejoin, reverted
from fastkv.offline.bootstrap_check import check_first_start
from fastkv.offline.self_repair import discard_corrupt_store
from fastkv.raft import CANDIDATE, LEADER, DiskReverted
from fastkv.server import secured_data
from fastkv.server.builder import NodeBuilder, tick_s
from fastkv.server.certificates import load_tls
from fastkv.server.connections.client_memory import ClientMemory
from fastkv.server.connections.clients import Clients
from fastkv.server.connections.revoked_connections import RevokedConnections
from fastkv.server.connections.trial_recorder import TrialRecorder
from fastkv.server.links.peer_frames import PeerFrames
from fastkv.server.links.peer_link import PeerLinks
from fastkv.server.links.shard_forwarder import ShardForwarder
from fastkv.server.links.shard_link import ShardLink
from fastkv.server.listeners import create_channels, create_listeners
from fastkv.server.monitoring.metrics import (
    BATCH_BOUNDS,
    CHECKPOINT_BOUNDS_S,
    DISK_BOUNDS_S,
    NodeMetrics,
    NodeStats,
)
from fastkv.server.monitoring.overview import Overview
from fastkv.server.monitoring.stall_monitor import StallMonitor, probe_interval_ms
from fastkv.server.process import fd_limit, malloc_tuning, reserved_memory, signals, systemd
from fastkv.server.reclaimer import Reclaimer
from fastkv.server.rejection import Rejection
from fastkv.server.scheduler import Scheduler
from fastkv.service.access.authentication import login_example
from fastkv.service.cluster import advertised
from fastkv.service.cluster.history_transfer import HistoryTransfer
from fastkv.service.diagnostics import latency
from fastkv.service.listeners import ServiceListeners
from fastkv.service.node_service import NodeService
from fastkv.service.reports.request_metrics import BinaryRequestMetrics, Distribution, Requests
from fastkv.service.reports.status_reports import ROLE_NAMES, StatusSources
from fastkv.storage.directory import DataDirectory
from fastkv.storage.file_permissions import owner_hint
from fastkv.version import FINALIZE_FIRST, OLDEST_PROTOCOL_VERSION, __version__
from fastkv.wire.introduction import SAME_NAME

if TYPE_CHECKING:
    from fastkv.api.etcd.server import EtcdServer
    from fastkv.server.monitoring.tracing import Tracing

log = logging.getLogger(__name__)

EXIT_FAILED = 1
EXIT_BROKEN = 70
"""The exit status after an invariant violation or a disk failure."""
EXIT_TEMPFAIL = 75
"""The exit status if the listen address, its name or PostgreSQL is not available yet: EX_TEMPFAIL of sysexits(3)."""
RESTART = -1
"""Instead of an exit status: the process replaces itself with a new one."""


def run(config: NodeConfig) -> int:
    """Serve until SIGTERM, SIGINT or a terminal hangup. Return the process's exit status."""
    signals.ignore_sighup_without_terminal()
    memory = MemoryBudget.of(config.limits.memory_bytes)
    malloc_tuning.retain_freed_memory(memory.share(32))
    arena.limit_chunks(memory.share(64))
    if has_rlimit():
        reserved_memory.minimize()
    setup_logging(config.logging, config.node_id)
    if memory.warning:
        log.warning("%s", memory.warning)
    try:
        if notice := check_first_start(config):
            log.warning("%s", notice)
        connections = fd_limit.raise_limit(config)
        config = dataclasses.replace(config, limits=dataclasses.replace(config.limits, connections=connections))
        if (status := uvloop.run(_serve(config))) == RESTART:
            _restart()
        return status
    except FastKVError as error:
        log.critical("%s", error, extra={"code": error.code})
    except OSError as error:
        is_foreign = error.errno == errno.EACCES and error.filename and not os.access(config.data_dir, os.W_OK)
        log.critical("cannot start: %s%s", error, f". {owner_hint(config.data_dir)}" if is_foreign else "")
        if isinstance(error, socket.gaierror | ConnectionError) or error.errno == errno.EADDRNOTAVAIL:
            return EXIT_TEMPFAIL
    return EXIT_FAILED


def _restart() -> NoReturn:
    """Replace this process with a new one that has the same command line and ID."""
    flush_logs()
    for fd in map(int, os.listdir("/proc/self/fd")):
        if fd > sys.stderr.fileno():
            with contextlib.suppress(OSError):      # it was closed meanwhile
                os.set_inheritable(fd, False)       # LMDB's would keep the space of a deleted store
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


async def _serve(config: NodeConfig) -> int:
    with DataDirectory.open(
        config.data_dir, cluster=config.cluster.name, node_id=config.node_id
    ) as directory:
        rejection = Rejection(config, directory.disk)
        if reason := rejection.read():
            return rejection.explain(reason)
        if reverted.quarantine_if_marked(directory):
            return RESTART
        rejoin.empty_if_marked(config, directory)
        try:
            runtime = Runtime(config, directory)
        except DamagedStore as error:
            discard_corrupt_store(config, directory, error)
            return RESTART
        for number in signals.stop_signals():
            asyncio.get_running_loop().add_signal_handler(number, runtime.stop)
        try:
            await runtime.start()
            await asyncio.to_thread(systemd.notify, systemd.READY, "STATUS=serving")
            status = await runtime.stopped
            if status != RESTART:
                await asyncio.to_thread(systemd.notify, systemd.STOPPING, "STATUS=draining")
            await runtime.drain()
            return status
        finally:
            await runtime.close()


def _traced(config: NodeConfig, links: PeerLinks) -> tuple[Tracing, Transport]:
    """Set up tracing and a traced transport. Raise ConfigError if OpenTelemetry is not installed."""
    try:
        from fastkv.server.monitoring.tracing import TracedLinks, Tracing, otlp_provider
    except ImportError as error:
        remedy = "run `pip install opentelemetry-sdk opentelemetry-exporter-otlp-proto-http`"
        missing = f"tracing.enabled requires OpenTelemetry: {remedy} ({error})"
        raise ConfigError(missing) from None
    tracing = Tracing(otlp_provider(config.node_id, config.cluster.name))
    return tracing, TracedLinks(links, tracing)


class Runtime:
    """One node with its sockets, peer links and timers on the event loop."""

    # The callbacks of earlier parts refer to these.
    node: Node
    redis: RedisServer
    binary: BinaryServer
    metrics: NodeMetrics
    overview: Overview
    _clients: Clients
    _history_transfer: HistoryTransfer
    _trial_recorder: TrialRecorder

    def __init__(self, config: NodeConfig, directory: DataDirectory) -> None:
        self.config = secured_data.keep_secured(config)
        self.stopped: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._loop = asyncio.get_running_loop()
        self._leadership: tuple[object, ...] = ()
        self._leader_changes = 0
        self._rejection = Rejection(config, directory.disk)
        self._encryption = load_tls(self.config)
        channels = create_channels(self, self.config.limits)
        self._create_node(directory, self._open(directory), channels)
        self._create_services(directory, channels)
        self._create_apis(directory, channels)
        self._create_observers(directory)

    # -- construction ------------------------------------------------------------------------------------------------

    def _open(self, directory: DataDirectory) -> NodeBuilder:
        config = self.config
        self._checkpoint_seconds, self._commit_seconds = Distribution(CHECKPOINT_BOUNDS_S), Distribution(DISK_BOUNDS_S)
        parts = NodeBuilder(
            config,
            directory,
            post_to_loop=self._post,
            on_checkpoint=self._on_checkpoint,
            on_corrupt=self._on_corrupt,
            on_disk_measured=lambda: self.node.disk_measured(),
            on_history_gap=lambda: self._history_transfer.start(),
            wake=lambda: self.node.ingress.request_wake(),
        )
        self._last_corruption_at = directory.last_corruption_at
        self.store, self.machine, self.log, self.archive = parts.store, parts.machine, parts.log, parts.archive
        self._lag_file, self._disk, self._history_files = parts.lag_file, parts.disk, parts.history_files
        self._memory = parts.memory
        self._bootstrapping = parts.is_fresh and config.node_id == config.cluster.bootstrap_id
        return parts

    def _create_node(self, directory: DataDirectory, parts: NodeBuilder, channels: PubSubRegistry) -> None:
        config, encryption = self.config, self._encryption
        self._client_memory = ClientMemory(
            parts.memory, lambda: self._clients.trim_and_measure(), config.limits.request_timeout_ms / 1000
        )
        self._stall_monitor = StallMonitor(self._loop, probe_interval_ms(config.raft), self._on_probe)
        self._scheduler = Scheduler(
            self.log, self.archive, tick_s(config), client_memory=self._client_memory,
            stall_monitor=self._stall_monitor,
            on_leadership=self._on_leadership_change, on_alarm=self._on_alarm_change, on_fatal=self._abort,
        )  # fmt: skip
        self.links = PeerLinks(
            config.node_id,
            config.cluster.name,
            disk=directory.disk,
            address=str(config.cluster.nodes[config.node_id].raft),
            restored=directory.restored,
            introduce=lambda peer: self.node.peers.introduce(peer),
            protocol_version=config.cluster.protocol_version,
            output_limit_bytes=config.limits.peer_frame_bytes,
            on_linked=self._on_linked,
            on_lost=self._on_lost,
            on_refused=self._on_refused,
            on_down=lambda peer: self.node.peers.down(peer),
            on_outdated=self._on_outdated,
            cluster_version=lambda: self.node.versions.in_log,
            encryption=encryption,
            busy_interval_ms=probe_interval_ms(config.raft),
        )
        transport: Transport = self.links
        self._tracing: Tracing | None = None
        if config.tracing.enabled:
            self._tracing, transport = _traced(config, self.links)
        self.node = self._scheduler.node = parts.node(
            transport,
            create_listeners(self, channels, self._client_memory.admit_reply),
            run_soon=self._scheduler.run_soon,
            run_now=self._scheduler.run_now,
            count_ticks=self._scheduler.ticker.count,
            on_members=self._members_changed,
            on_removed=self._removed,
            report=self._report,
        )
        self.links.set_peers(self.node.peers.addresses)
        self.links.remote_peers = self.node.sites.remote_peers

    def _create_services(self, directory: DataDirectory, channels: PubSubRegistry) -> None:
        config, node, machine, encryption = self.config, self.node, self.machine, self._encryption
        self._reclaimer = Reclaimer(
            node, self.store, self.log, node.disk_budget, table=machine.table, checkpointer=machine.checkpointer,
            scan_views=machine.scan_views, shard_log=node.shard, automatic=config.storage.auto_defrag,
            wake=node.ingress.request_wake, on_fatal=self._abort,
        )  # fmt: skip
        sources = StatusSources(
            metrics=lambda: self.metrics.render(),
            overview=lambda: self.overview.describe(self._stats()),
            missing_peers=lambda: self.links.missing,
            tls_problems=lambda: self.links.tls_problems,
            archive=self.archive,
        )
        self._forwarder = ShardForwarder(config, encryption, lambda: self.redis.limit)
        listeners = ServiceListeners(
            on_published=channels.deliver_received,
            on_gap=channels.close_listeners,
            on_tracked_forwarded=lambda requests: self.redis.track_forwarded(requests),
            on_auth_switched=self._on_auth_switched,
            on_rejoin=partial(self._rejoin, directory),
            admit_reply=self._client_memory.admit_reply,
            list_nodes=lambda: list_endpoints(self.redis.clients),
            list_clients=lambda: self._clients.describe_all(),
            client_problems=lambda: [limit.problem for limit in self._clients.limits.values()],
            catalog=CATALOG,
        )
        self.service = NodeService(
            config, self.node, sources, self.links, listeners, encryption, self._reclaimer.defragment,
            connect=partial(ShardLink, config), directory=config.data_dir, forwarder=self._forwarder,
        )  # fmt: skip
        self._history_transfer = HistoryTransfer(
            node, node.sites, machine.table, machine.history, self._history_files, self.service.peers
        )

    def _create_apis(self, directory: DataDirectory, channels: PubSubRegistry) -> None:
        config, node, encryption = self.config, self.node, self._encryption
        backups = BackupServer(
            node.ingress, node.time, self.machine.checkpointer, self.store, bytes_per_s=config.backup.max_bytes_per_s,
            max_concurrent=config.backup.max_concurrent,
        )  # fmt: skip
        self.redis = RedisServer(
            config, self.service, channels, node=node, outbox=node.outbox, ingress=node.commands.ingress,
            path=node.commands, cursors=node.commands.engine.cursors, pop_recovery=node.pop_recovery, peers=node.peers,
            encryption=encryption, backups=backups,
        )  # fmt: skip
        self.http = HttpServer(
            self.service, config.limits, tracing=self._tracing, encryption=encryption,
            run_command=self.redis.run_command,
        )  # fmt: skip
        self._peer_frames = PeerFrames(
            node, self.service, self._tracing, lambda peer: self.binary.drop_peer(peer), self._abort
        )
        self.binary = BinaryServer(
            config, self.service, backups, self.redis, self.http,
            node=node, ingress=node.ingress, outbox=node.outbox, peers=node.peers, versions=node.versions,
            directory=directory, on_peer=self.links.nudge, on_peer_frame=self._peer_frames.handle,
            encryption=encryption,
        )  # fmt: skip
        self.etcd: EtcdServer | None = None
        if config.server.etcd_port:
            from fastkv.api.etcd import server as etcd  # only then, because importing protobuf slows the start
            from fastkv.server.monitoring.etcd_metrics import EtcdMetrics

            self.etcd = etcd.EtcdServer(
                self.service, self.node.ingress, self.node.outbox, backups, encryption,
                grpc_budget=self.redis.receive_budget, http_budget=self.http.receive_budget,
                render_metrics=lambda: etcd_metrics.render(),
            )  # fmt: skip
            etcd_metrics: EtcdMetrics = EtcdMetrics(self._stats, self.etcd)

    def _create_observers(self, directory: DataDirectory) -> None:
        config = self.config
        self._clients = Clients(self.service, self.binary, self.redis, self.http, self.etcd)
        self._trial_recorder = TrialRecorder(directory.path, self.service, self.binary)
        RevokedConnections(self.service.authenticator, self.binary, self.redis, config.limits.request_timeout_ms / 1000)
        apis: list[Requests] = [self.http.requests, self.redis.requests, BinaryRequestMetrics(self.node.outbox.stats)]
        if self.etcd is not None:
            apis.append(self.etcd.requests)
        self.metrics = NodeMetrics(self._stats, apis)
        self.overview = Overview(self.node.status, apis, lambda: self.links.round_trips_s, lambda: self._disk.usage)

    # -- lifecycle ---------------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Start listening, dial the peers, and start the ticker."""
        config = self.config
        secured_data.require_tls(config, is_secured=self.service.authenticator.is_configured)
        self._history_transfer.start()
        self._trial_recorder.start()
        await self._listen("the binary protocol", self.binary.start, config.server.host, config.server.raft_port)
        await self._listen("HTTP", self.http.start, config.server.host, config.server.http_port)
        server = config.server
        ports = {
            "Redis": server.redis_port, "Sentinel": server.sentinel_port, "Redis Cluster": server.redis_cluster_port,
        }  # fmt: skip
        for what, port in ports.items():
            if port:
                await self._listen(f"{what} clients", self.redis.start, server.host, port)
        if self.etcd is not None:
            await self._listen("etcd clients", self.etcd.start, config.server.host, config.server.etcd_port)
        self.links.start()
        self._bootstrap_if_linked()
        self._scheduler.start()
        self._stall_monitor.start()
        self._reclaimer.start()
        self.redis.failover.start()
        log.info(
            "fastkv %s serves the binary protocol on %s and HTTP on %s, data in %s",
            __version__,
            HostPort(config.server.host, config.server.raft_port),
            HostPort(config.server.host, config.server.http_port),
            config.data_dir,
        )
        if self.etcd is not None:
            log.info("serving etcd's API on %s", HostPort(config.server.host, config.server.etcd_port))
        self._log_auth_mode()
        if self._encryption is not None:
            for problem in (*self._encryption.errors, *self._encryption.warnings):
                log.warning("%s", problem)

    async def _listen(self, what: str, start: Callable[..., object], host: str, port: int) -> None:
        try:
            await start(host, port)  # type: ignore[misc]
        except OSError as error:
            reason = error.strerror or str(error)
            raise type(error)(error.errno, f"cannot listen for {what} on {HostPort(host, port)}: {reason}") from error

    async def close(self) -> None:
        """Complete pending requests, close the sockets, sync the log, and close the data files."""
        self._scheduler.ticker.stop()
        self._disk.close()
        self.service.shards.stop()
        self.node.stop()
        self._history_transfer.stop()
        await self._reclaimer.close()
        await self.service.scans.forwarder.close()
        await self._forwarder.close()
        self.service.access_upgrade.close()
        self.service.authenticator.close()
        await self.http.close()
        await self.redis.close()
        if self.etcd is not None:
            await self.etcd.close()
        await self.binary.close()
        await self._trial_recorder.close()
        await self.links.close()
        self._stall_monitor.stop()
        self._scheduler.close()
        self._client_memory.close()
        self._lag_file.close()
        self.log.close()
        if self.archive is not None:
            self._scheduler.offer_to_archive()
            self.archive.close()
        if self._history_files is not None:
            self._history_files.close()
        self.machine.close()
        self.store.close()
        if self._tracing is not None:
            self._tracing.close()
        log.info("stopped")

    def _report(self) -> dict[str, Any]:
        """Return what this node's status reports carry besides its Raft state."""
        etcd = self.etcd.report() if self.etcd is not None else {}
        return self.overview.report(self.node.lags()) | advertised.report(self.config) | self.redis.report() | etcd

    def _bootstrap_if_linked(self) -> None:
        """Campaign once a majority is linked, so that a new cluster need not wait for an election timeout."""
        if not self._bootstrapping:
            return
        node = self.node.status()
        peers = [voter for voter in node.membership.voters if voter != node.node_id]
        if sum(self.links.linked(peer) for peer in peers) >= (len(peers) + 1) // 2:
            self._bootstrapping = False
            if node.term == 0:
                self.node.peers.campaign()

    def _log_auth_mode(self) -> None:
        if self.config.auth.enabled is None and self.service.access.users and not self.service.auth_enabled:
            log.warning("the cluster has users, but serves anonymous clients: set auth.enabled to true or to false")
        if self.service.auth_enabled:
            log.info("authentication is enabled; example: %s", login_example(self.config))
        elif self.config.security.insecure and not is_loopback(self.config.server.host):
            log.warning(
                "security.insecure is set: anyone who can reach %s can read and write all data, unencrypted",
                self.config.server.host,
            )

    def stop(self, status: int = 0) -> None:
        """Request a shutdown with this exit status."""
        if not self.stopped.done():
            self.stopped.set_result(status)

    def _members_changed(self, addresses: Addresses) -> None:
        self.links.set_peers(addresses)
        self.links.remote_peers = self.node.sites.remote_peers
        self.binary.drop_removed()

    def _removed(self, text: str) -> None:
        """Stop for good, because the cluster has removed this node, or because its cluster is a second one."""
        if self._rejection.is_stored:
            return
        if self.node.member(self.config.node_id) is not None:       # by its own log, it may have a majority
            self.node.ingress.refuse_writes = self.node.ingress.refuse_reads = Status.SHUTTING_DOWN
        try:
            self._rejection.store(text)
        except OSError as error:
            self._abort(error)
        if text.startswith(SAME_NAME):
            self.binary.stop_members(text)
        self.stop(self._rejection.explain(text))

    def _rejoin(self, directory: DataDirectory) -> None:
        """Restart with an empty data directory. Raises OSError if that cannot be recorded."""
        rejoin.mark(directory)
        log.warning("restarting without the data in %s, to rejoin the promoted site", directory.path)
        self._loop.call_soon(self.stop, RESTART)

    async def drain(self) -> None:
        """Prepare a graceful shutdown: transfer leadership and complete the accepted requests.

        First the node stops accepting connections. Once another node is the leader, it stops accepting requests on open
        connections, and the new leader completes those in flight. `close` then notifies clients that the remaining
        requests were not done.
        """
        self.binary.stop_accepting()
        self.redis.stop_accepting()
        drained = asyncio.Event()
        self.node.drain(drained.set)
        await drained.wait()
        await self.redis.hand_over()      # other shards poll this node for its successor, so it must still read
        self.binary.stop_reading()
        self.redis.stop_reading()
        self.node.watches.send_progress()
        if self.etcd is not None:
            self.etcd.stop_accepting()
        await asyncio.gather(self.http.close(), self.redis.drain_cluster_port())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.config.limits.request_timeout_ms / 1000):
                if self.etcd is not None:
                    await self.etcd.drain()
                await self.redis.settle_pops()
                await self._scheduler.until_idle()

    def _on_corrupt(self, error: DamagedStore, is_reading: bool) -> None:
        """Restart, which verifies the store and replaces it. In the middle of a read, nothing else may run first."""
        if is_reading:
            self._abort(error)
        else:
            self.node.mark_corrupt(str(error))
            self.stop(RESTART)

    def _abort(self, error: BaseException) -> None:
        """Exit immediately after an invariant violation or a disk failure. Nothing more may be acknowledged."""
        try:
            if isinstance(error, DamagedStore):
                log.critical("restarting to repair the store: %s", error)
                _restart()
            if isinstance(error, DiskReverted):
                log.critical("this node's disk was reverted to an older state: %s. Restarting without its data", error)
                reverted.mark(self.config.data_dir)
                _restart()
        except OSError as failure:
            error = failure
        refused = isinstance(error, DataElsewhere | ConfigError)    # a startup check that needed PostgreSQL or a peer
        log.critical("stopping: %s", error or type(error).__name__, exc_info=None if refused else error)
        flush_logs()
        # Not a clean shutdown: threads may hold the failed write, and nothing more may reach the disk or a client.
        os._exit(EXIT_FAILED if refused else EXIT_BROKEN)

    def _post(self, callback: Callable[..., object], *arguments: object) -> None:
        """Run a thread's callback on the event loop. An exception stops the node, as in `Node.run_iteration`."""

        def call() -> None:
            if self._scheduler.closed:
                return
            try:
                callback(*arguments)
            except Exception as error:
                self._abort(error)

        self._loop.call_soon_threadsafe(call)

    # -- link and node callbacks ---------------------------------------------------------------------------------------

    def _on_linked(self, peer: str, disk: int) -> bool:
        if not self.node.peers.linked(peer, disk):
            return False
        self._loop.call_soon(self._bootstrap_if_linked)     # the link is ready only after this returns
        self._loop.call_soon(self.service.link_changed, peer)
        return True

    def _on_refused(self, peer: str, status: int, text: str) -> None:
        try:
            self.node.peers.refused_by(peer, status, text)
        except Exception as error:
            self._abort(error)

    def _on_outdated(self, peer: str, version: int) -> None:
        """Stop if the cluster still uses that peer's version. As its leader, this node would lock the peer out."""
        problem = f"peer {peer} supports protocol versions only up to {version}"
        if self.node.versions.in_log < OLDEST_PROTOCOL_VERSION:
            self._abort(ConfigError(f"{problem}, but this release needs {OLDEST_PROTOCOL_VERSION}; {FINALIZE_FIRST}"))
        log.warning("%s, which is older than the cluster's", problem)

    def _on_lost(self, peer: str) -> None:
        self.node.peers.lost(peer)
        self.service.link_changed(peer)
        self.redis.failover.check_soon()

    def _on_probe(self, late_s: float) -> None:
        self.links.reset_busy_timers()
        self.service.gaps.flush()
        if (monitor := self.service.latency).threshold_ms:
            monitor.add(latency.STALL, late_s)
            monitor.add(latency.LOG_SYNC, self.log.stalled_ns() / 1e9)

    def _on_checkpoint(self, seconds: float) -> None:
        self._checkpoint_seconds.observe(seconds)
        self._commit_seconds.observe(self.store.last_sync_s)

    def _on_auth_switched(self) -> None:
        """Disconnect the clients, whose connections have the permissions of the old rule."""
        log.warning("authentication is now %s", "enabled" if self.service.auth_enabled else "disabled")
        binary = [each for each in self.binary.connections if each.role != Role.PEER]
        clients: list[Abortable] = [*binary, *self.redis.connections, *self.http.connections]
        for connection in clients:
            connection.abort()
        if self.etcd is not None:
            self.etcd.on_auth_switched()

    def _stats(self) -> NodeStats:
        """Collect the statistics for /metrics and the overview."""
        return NodeStats(
            node=self.node.status(),
            leader_changes=self._leader_changes,
            leads_because=self.overview.leads_because,
            election_timeout_s=self.config.raft.election_timeout_ms / 1000,
            store_bytes=self.store.bytes_on_disk,
            disk_bytes=self._disk.usage.total_bytes,
            disk_free_bytes=self._disk.usage.free_bytes,
            store_needed_bytes=min(self._reclaimer.needed_bytes, self.store.used_bytes),
            scrubs=self.store.scrubber.passes,
            last_corruption_at=self._last_corruption_at,
            defragmentations=self._reclaimer.count,
            memory_budget_bytes=self._memory.total_bytes,
            clients_evicted=self._client_memory.evicted,
            connections={
                "client": self.binary.count(Role.CLIENT),
                "peer": self.binary.count(Role.PEER),
                "redis": len(self.redis.connections),
                "http": len(self.http.connections),
                **({"etcd": len(self.etcd.connections) + len(self.etcd.gateway.connections)} if self.etcd else {}),
            },
            connections_available={api: limit.available for api, limit in self._clients.limits.items()},
            connections_refused={api: limit.refused for api, limit in self._clients.limits.items()},
            fsync_seconds=Distribution(DISK_BOUNDS_S, *self.log.fsync_seconds),
            checkpoint_seconds=self._checkpoint_seconds,
            commit_seconds=self._commit_seconds,
            disk_room_bytes=self.node.disk_budget.room_bytes,
            peer_traffic=self.links.traffic,
            peer_received_bytes=self._peer_frames.received_bytes(),
            batch_entries=Distribution(BATCH_BOUNDS, *self.log.batch_entries),
            peer_round_trip_seconds=self.links.round_trips_s,
            rate_limited={"user": self.service.users.refused, "address": self.service.addresses.refused},
            stall_seconds=self._stall_monitor.stalls,
            shards=self.service.shards.collect_stats(),
            backup_saved_at=self.service.backup_reports.saved_at,
            log_lines_lost=lost_lines(),
            pops_returned=self.node.pop_recovery.returned_count,
            certificate_expires_at=self._encryption.ports.expires_at if self._encryption else 0.0,
        )

    def _on_leadership_change(self) -> None:
        node = self.node.status()
        set_node_context(term=node.term, role=ROLE_NAMES[node.role])
        if node.leader and (node.term, node.leader) != self._leadership:
            self._leadership = (node.term, node.leader)
            self._leader_changes += 1
        if self.etcd is not None:
            self.etcd.on_leadership_change(node.term, has_leader=bool(node.leader))
        self.redis.failover.check_soon()
        self.overview.record_leader(node.leader, node.term)
        if node.role == LEADER:
            self.service.authenticator.bootstrap_admin(self.config.auth.admin_file)
            self.service.access_upgrade.check_soon()
        if node.is_superseded and node.role != CANDIDATE:
            log.warning("serving nothing until this node has the log of the site that was promoted")
        extra = {"reason": node.election_reason} if node.role == LEADER else None
        log.info("%s in term %d, leader %s", ROLE_NAMES[node.role], node.term, node.leader or "unknown", extra=extra)

    def _on_alarm_change(self) -> None:
        if self.node.alarm:
            log.critical("state alarm, refusing all requests: %s", self.node.alarm)
        else:
            log.warning("state alarm cleared, serving requests again: the state was replaced by a snapshot")
