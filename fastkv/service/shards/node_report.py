"""What a node proves about itself before its cluster gets slots: its backup, its settings and its health."""

import asyncio
from collections.abc import Callable
from contextlib import closing
from typing import Any

from fastkv._core.state.apply import Table
from fastkv.config import OFF, NodeConfig
from fastkv.errors import FastKVError, NotDone
from fastkv.kv.checkpointer import Checkpointer
from fastkv.model.shard_map import Shard
from fastkv.node import NodeState
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.shard_log import ShardLog
from fastkv.service.shards.remote import Connect
from fastkv.storage.backup.restore_origin import read_origin
from fastkv.wire.shards import Ask, NodeReport


class NodeReporter:
    """Answers `Ask.NODE`."""

    def __init__(
        self, config: NodeConfig, node: NodeState, table: Table, shard_log: ShardLog, guard: AuthGuard,
        checkpointer: Checkpointer, connect: Connect, wake: Callable[[], object],
    ) -> None:  # fmt: skip
        self._config, self._node, self._table, self._shard_log, self._guard = config, node, table, shard_log, guard
        self._checkpointer, self._connect, self._wake = checkpointer, connect, wake
        self._stored_at_start = self._checkpointer.stored_index

    async def report(self, login_at: Shard | None) -> NodeReport:
        """Describe this node, after it has tried to log in to a shard."""
        login_problem, pending = "", []
        try:
            if login_at is not None:
                with closing(self._connect(login_at.name, login_at.addresses)) as link:
                    await link.request(Ask.USERS)
        except NotDone as error:
            pending.append(f"cannot reach the other shard: {error}")
        except FastKVError as error:
            login_problem = str(error)
        origin = await asyncio.to_thread(read_origin, self._config.data_dir)
        status = self._node.status()
        revision = status.revision - status.membership.revision_clock
        problems = [status.alarm, status.store_away, status.disk_problem]
        if self._table.shard.position:
            problems.append(self._shard_log.limits_problem)
        pending += [status.refusal, status.readiness.problem, self._await_checkpoint()]
        pending += [f"it fails the health check `{name}`" for name, passes in status.checks.items() if not passes]
        return NodeReport(
            cluster=self._config.cluster.name,
            node_id=self._config.node_id,
            members=sorted(member.node_id for member in status.membership.members),
            backup=origin.backup if origin else "",
            has_changed=origin is not None and revision != origin.revision,
            settings=self._settings(),
            problems=list(filter(None, problems)),
            pending=list(filter(None, pending)),
            login_problem=login_problem,
        )

    def _await_checkpoint(self) -> str:
        """Request a checkpoint unless one has shown that the node can write its store. Return what is missing."""
        stored_index = self._checkpointer.stored_index
        if stored_index > self._stored_at_start or stored_index == self._node.applied_index:
            return ""
        self._checkpointer.request()
        self._wake()
        return "it has not completed a checkpoint yet"

    def _settings(self) -> dict[str, Any]:
        config, requires_auth = self._config, self._guard.auth_required
        return {
            "auth.enabled": requires_auth,
            "tls.cert": "set" if config.tls.enabled else OFF,
            "tls.required": config.tls.enforced,
            "tls.verify_clients": config.tls.verify_clients,
            "shards.user": config.shards.user if requires_auth else "",
            "limits.databases": config.limits.databases,
            "limits.value_bytes": config.limits.value_bytes,
            "server.redis_cluster_port": "set" if config.server.redis_cluster_port else OFF,
            "server.redis_pop_recovery": config.server.redis_pop_recovery,
            "server.redis_reads": config.server.redis_reads,
            "raft.reads": config.raft.reads,
            "storage.engine": config.storage.engine,
            "backup.archive_dir": OFF if config.backup.archive_dir == OFF else "set",
        }
