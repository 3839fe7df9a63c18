"""This node's own cluster, as the other modules of the package use it."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from xxhash import xxh3_64_hexdigest

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import status_message
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.apply import Table
from fastkv._core.state.shards.slots import Slots
from fastkv.errors import ChangeRefused, error_for
from fastkv.model.shard_map import TRANSITIONS, Endpoints, Shard, ShardRecord, ShardStage
from fastkv.node.shard_log import ShardLog
from fastkv.support.invariants import InvariantViolation, require
from fastkv.wire.shards import ACTIVE, RESTORED, RETRY, STANDBY, UNSHARDED


def result_of[T](begin: Callable[[Callable[[T], None]], None]) -> asyncio.Future[T]:
    """Call `begin(done)`, and return a future of what `done` receives."""
    future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
    begin(lambda result: None if future.done() else future.set_result(result))
    return future


def stage_of(slots: Slots | None) -> ShardStage:
    """Return the stage of the cluster that has applied a record, or has none."""
    if slots is None:
        return ShardStage.UNSHARDED
    if slots.is_standby:
        return ShardStage.STANDBY
    if slots.is_restored:
        return ShardStage.RESTORED
    return slots.record.stage


def check_change(old: Slots | None, record: ShardRecord | None) -> None:
    """Raise InvariantViolation unless a leader may replace `old` with this record."""
    before = stage_of(old)
    after = ShardStage.UNSHARDED if record is None else record.stage
    require((before, after) in TRANSITIONS, f"no step leads from {before} to {after}")
    if record is None:
        return
    record.check_invariants()
    if old is not None and before is not ShardStage.STANDBY:        # a standby's claim is its source's
        previous = old.record.claim
        require(record.claim.epoch >= previous.epoch, "the epoch never decreases")
        if record.claim.slots != previous.slots:
            require(record.claim.epoch > previous.epoch, "a change of slots raises the epoch")


class LocalShard:
    """The applied record, and the leader's ways to change it. Failures raise FastKVError."""

    def __init__(
        self, name: str, table: Table, log: ShardLog, ingress: Ingress, list_nodes: Callable[[], dict[Endpoints, bool]]
    ) -> None:
        self.name = name
        self._table, self._log, self._ingress = table, log, ingress
        self._list_nodes = list_nodes
        self.is_unsubscribing = False
        """Whether this node's subscribers of moved shard channels have yet to reach their new shard."""

    @property
    def slots(self) -> Slots | None:
        """The applied record; None unless the cluster is sharded."""
        return self._table.slots

    @property
    def is_partial(self) -> bool:
        """Whether this cluster is a shard that lacks some slots."""
        return self.slots is not None and self.slots.is_partial

    @property
    def leads(self) -> bool:
        """Whether this node may change the record."""
        return self._log.leads

    @property
    def role(self) -> str:
        """One of the roles in `wire.shards`."""
        stage = stage_of(self.slots)
        return stage.value if stage in (UNSHARDED, STANDBY, RESTORED) else ACTIVE

    @property
    def users(self) -> str:
        """A digest of the users and roles."""
        return xxh3_64_hexdigest(self._table.auth.document)

    @property
    def claim(self) -> Shard:
        """The slots that this cluster serves, as the other shards should know them."""
        if (slots := self.slots) is None or self.role != ACTIVE:
            return Shard(self.name)
        return replace(slots.record.own, split_from=slots.record.split_from)

    def describe(self) -> tuple[Shard, list[str]]:
        """Return this cluster with its current nodes, and the IDs of those that are offline."""
        nodes = self._list_nodes()
        offline = [node.node_id for node, is_online in nodes.items() if not is_online]
        return replace(self.claim, nodes=tuple(nodes)), offline

    async def replace(self, old: Slots | None, record: ShardRecord | None) -> None:
        """Replace the record, unless it is no longer `old`. An invalid one is refused, and the node keeps running."""
        try:
            check_change(old, record)
        except InvariantViolation as violation:
            raise ChangeRefused(
                f"cluster {self.name!r} keeps its shard record, because the new one is invalid (rule: {violation}); "
                "see `fastkv shard status`"
            ) from None
        await self._propose(partial(self._log.replace, old.version if old else 0, record))

    async def copy(self, batch: EntryBatch, first_index: int) -> None:
        """Commit and apply entries of the standby's source."""
        await self._propose(partial(self._log.copy, batch, first_index))

    async def _propose(self, begin: Callable[[Callable[[int], None]], None]) -> None:
        status = self._ingress.refuse_writes or await result_of(begin)
        if status == Status.CHANGE_REFUSED:
            raise ChangeRefused(f"cluster {self.name!r} has changed concurrently; {RETRY}")
        if status != Status.OK:
            raise error_for(status, status_message(status).decode())
