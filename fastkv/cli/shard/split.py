"""The steps of a split, as the command line drives them."""

import time

from fastkv.cli.polling import async_polls
from fastkv.cli.shard.checks import check_joining, nodes_behind, require_kept
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.plan import is_serving
from fastkv.cli.shard.waiting import NotYet, Report, Unconfirmed
from fastkv.errors import ChangeRefused, NotDone, WrongCluster
from fastkv.model.shard_map import Shard, ShardRecord, ShardStage, Split, format_slots
from fastkv.wire.shards import STANDBY, START_AGAIN, TAKEOVER, UNUSED, Description

CHECK_VALID_S = 5.0
"""How long the release relies on a check of the standby's nodes."""


async def begin(clusters: Clusters, source: Shard, slots: str | None) -> Split:
    """Record a split, and return it."""
    await clusters.change(source, "begin", slots=slots)
    record = (await clusters.describe(source)).record
    if record is None or record.split is None:
        raise NotYet("another command has ended the split")
    if record.stage is ShardStage.RELEASED:
        raise ChangeRefused(f"shard {source.name!r} has already released slots: finish or cancel that split first")
    return record.split


class Finish:
    """Moves the slots to a standby. `source` is its source, if the operator has named that."""

    def __init__(
        self, clusters: Clusters, standby: Shard, source: Shard | None, max_lag_ms: int, report: Report
    ) -> None:
        self._clusters = clusters
        self._standby = standby
        self._source = source
        self._max_lag_ms = max_lag_ms
        self._report = report
        self._was_standby = False
        self._checked_until = 0.0
        self._warnings: set[str] = set()

    async def step(self) -> Shard:
        """Return the new shard once the split has ended. Until then, release the slots if possible, and raise."""
        found = await self._clusters.describe(self._standby)
        self._standby = found.cluster
        name = found.cluster.name
        if found.record is not None and is_serving(found):
            await self._confirm(found, found.record)
            return found.cluster
        if found.role != STANDBY or found.record is None:
            raise ChangeRefused(f"cluster {name!r} is {found.state}, not a standby: restore it with --standby")
        self._was_standby = True
        source = self._source or found.record.own
        self._require_source(found.record.own.name)
        await self._replay_lag(source)
        if found.record.stage is not ShardStage.RELEASED:
            await self._check_nodes(found)
            if lag := await self._replay_lag(source):
                raise NotYet(f"standby {name!r} {lag}")
            await self._clusters.change(source, "release", standby=found.cluster.addresses)
        raise Unconfirmed(f"the slots are released, and wait for standby {name!r} to take them over")

    def _require_source(self, name: str) -> None:
        if self._source is not None and self._source.name != name:
            raise ChangeRefused(f"cluster {self._standby.name!r} is no standby of shard {self._source.name!r}")

    async def _replay_lag(self, source: Shard) -> str:
        """Describe how far the standby lags, if that is too far. Raise if its replay has stopped."""
        progress = await self._clusters.change(self._standby, "progress", source=source.addresses)
        if problem := progress["problem"]:
            kind = ChangeRefused if problem.endswith((START_AGAIN, UNUSED)) else NotYet
            raise kind(f"standby {self._standby.name!r}: {problem}")
        if progress["lag_ms"] is None:
            return f"lags by {progress['entries_left']:,} entries"
        if progress["lag_ms"] > self._max_lag_ms:
            return f"lags by {progress['entries_left']:,} entries and {progress['lag_ms']:,} ms"
        return ""

    async def _check_nodes(self, found: Description) -> None:
        """Check every node of the standby, because the release cannot be undone."""
        if time.monotonic() < self._checked_until:
            return
        source, *others = found.shards
        warnings = await check_joining(
            self._clusters, [found.cluster], [self._source or source], neighbours=others, needs_all_nodes=True
        )
        self._checked_until = time.monotonic() + CHECK_VALID_S
        self._warn(*warnings)

    def _warn(self, *texts: str) -> None:
        for text in texts:
            if text not in self._warnings:
                self._warnings.add(text)
                self._report(f"warning: {text}")

    async def _confirm(self, found: Description, record: ShardRecord) -> None:
        """Raise unless a split has made this shard, and its source has ended that split."""
        if not self._was_standby:
            await self._require_finished_split(found, record)
        if source := next((each for each in record.others if each.name == record.split_from), None):
            try:
                split = (await self._clusters.describe(source)).split
            except NotDone:
                await require_kept(self._clusters, found, TAKEOVER)
                self._warn(f"shard {source.name!r} is unreachable, and ends the split when it returns")
            else:
                if split is not None and split.standby in found.disks:
                    await require_kept(self._clusters, found, TAKEOVER)     # the source waits for the same
                    raise Unconfirmed(f"{found.cluster.name!r} serves its slots, but {source.name!r} has not seen that")
        await self._await_others(found.cluster, record)

    async def _require_finished_split(self, found: Description, record: ShardRecord) -> None:
        """Accept a repeated command, but not the address of another shard."""
        name = found.cluster.name
        is_no_standby = f"cluster {name!r} is not a standby: it serves slots {found.cluster.slots_text}"
        if record.split is not None:
            raise ChangeRefused(f"{is_no_standby}, and is the source of a split. Pass the addresses of its standby")
        if not record.split_from:
            raise ChangeRefused(f"{is_no_standby}, and does not come from a split")
        self._require_source(record.split_from)
        if self._source is not None:
            return

        def describe_split(other: Description) -> str:
            return "is splitting" if other.split is not None and other.split.standby not in found.disks else ""

        if splitting := (await nodes_behind(self._clusters, record.others, describe_split))[0]:
            raise ChangeRefused(f"{is_no_standby} since an earlier split. {splitting[0]}: pass its standby's addresses")

    async def _await_others(self, shard: Shard, record: ShardRecord) -> None:
        """Give the other shards time to learn of the new one. They protect it if its source is ever restored."""

        def describe_lag(other: Description) -> str:
            is_known = any(each.name == shard.name and each.slots & shard.slots for each in other.shards)
            return "" if is_known else f"does not know shard {shard.name!r} yet"

        async for _ in async_polls(self._clusters.timeout_s):
            behind, silent = await nodes_behind(self._clusters, [shard, *record.others], describe_lag)
            if not behind:
                break
        self._warn(*behind, *(f"shard {name!r} is unreachable, and does not know {shard.name!r}" for name in silent))


class Cancel:
    """Ends the split of a source, which then has all its slots."""

    def __init__(self, clusters: Clusters, source: Shard, *, force: bool) -> None:
        self._clusters = clusters
        self._source = source
        self._force = force
        self.moving = 0
        """The slots of the split; none if there was no split."""

    async def step(self) -> Shard:
        """Return the source once its split has ended. Until then, ask it or its standby to cancel, and raise."""
        found = await self._clusters.describe(self._source)
        record = found.record
        name = found.cluster.name
        if record is None or not is_serving(found):
            raise ChangeRefused(f"cluster {name!r} is {found.state}, so it has no split; see `fastkv shard status`")
        if record.split is None:
            if self.moving & ~record.own.slots or (record.stage is ShardStage.SWEEPING and not self.moving):
                raise ChangeRefused(f"the split of {name!r} is complete, and shards never merge")
            return found.cluster
        self.moving = record.split.slots
        if record.stage is ShardStage.RELEASED:
            await self._cancel_release(found, record)
        else:
            await self._clusters.change(self._source, "cancel")
        raise Unconfirmed(f"shard {name!r} has yet to take slots {format_slots(self.moving)} back")

    async def _cancel_release(self, source: Description, record: ShardRecord) -> None:
        standby = next(shard for shard in record.others if shard.slots & record.released)
        must_confirm = f"standby {standby.name!r} must confirm, unless it is destroyed (--force)"
        answers = await self._clusters.describe_nodes(standby)
        alive = [each for each in answers.values() if isinstance(each, Description) and self._is_chosen(each, record)]
        if any(map(is_serving, alive)):
            raise ChangeRefused(f"{standby.name!r} has taken the slots over, and shards never merge")
        if alive:
            # If only a minority runs, the others may have taken over.
            if any(each.role == STANDBY for each in alive):
                try:
                    await self._clusters.change(standby, "cancel")
                except NotDone as error:
                    raise NotYet(f"{must_confirm} and all its nodes are stopped: {error}") from None
            return
        errors = [each for each in answers.values() if not isinstance(each, (Description, NotDone, WrongCluster))]
        if errors or not self._force:
            answer = next(iter(errors or answers.values()))
            reason = "another cluster has its name" if isinstance(answer, Description) else answer
            raise NotYet(f"{must_confirm}: {reason}")
        if standby.name in source.responding and not any(isinstance(each, Description) for each in answers.values()):
            addresses = ",".join(standby.addresses)
            raise NotYet(f"standby {standby.name!r} is not destroyed: its source reaches it at {addresses}")
        await self._clusters.change(self._source, "cancel", force=True)

    @staticmethod
    def _is_chosen(found: Description, record: ShardRecord) -> bool:
        """Return whether a cluster is the standby to which the slots were released, and not another of its name."""
        return record.split is not None and record.split.standby in found.disks
