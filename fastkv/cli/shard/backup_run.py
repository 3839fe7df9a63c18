"""One run of `fastkv shard backup`: finds the shards, and saves each that responds into a set."""

import asyncio
from functools import partial

from fastkv.cli.backup_source import BACKUP_TIMEOUT_S, fetch_backup
from fastkv.cli.shard.clusters import Clusters
from fastkv.client.addresses import parse_endpoints
from fastkv.errors import ChangeRefused, FastKVError, NotDone, StorageError, WrongCluster
from fastkv.model.shard_map import Shard, resolve
from fastkv.offline.backup_files import store_backup
from fastkv.offline.backup_sets import SetWriter, StoredSet, find_sets
from fastkv.offline.destinations import Destination
from fastkv.wire.shards import RESTORED, Description


def describe_endpoints(clusters: Clusters, endpoints: str, cluster: str, destination: Destination) -> list[Description]:
    """Describe the sharded clusters at the endpoints; none if they are not sharded. Raises FastKVError.

    If the shard at the endpoints is down or has lost its data, the others are asked at their addresses in a set.
    """
    try:
        found = asyncio.run(clusters.at_endpoints(endpoints))
    except NotDone:
        if others := _describe_others(clusters, endpoints, destination):
            return others
        raise
    if not any(each.shards for each in found) and (others := _describe_others(clusters, endpoints, destination)):
        return others
    names = [each.cluster.name for each in found]
    if cluster and cluster not in names:
        raise WrongCluster(f"{endpoints} belongs to cluster {names[0]!r}, not to {cluster!r}")
    for each in found:
        if each.role == RESTORED:
            raise _not_initialized(each)
    if len({each.record and each.record.deployment for each in found}) > 1:
        raise ChangeRefused(f"--endpoints has clusters that are not shards of one deployment: {', '.join(names)}")
    return [each for each in found if each.shards]


def _not_initialized(found: Description) -> ChangeRefused:
    return ChangeRefused(f"{found.cluster.name} is a restored shard without slots: run `fastkv shard init`")


def _describe_others(clusters: Clusters, endpoints: str, destination: Destination) -> list[Description]:
    """Describe the shards that were saved together with one at the endpoints, and still expect it there."""
    addresses = {str(address) for address in parse_endpoints(endpoints)}

    def is_at_endpoints(shard: Shard) -> bool:
        return any(node.raft in addresses or node.binary in addresses for node in shard.nodes)

    tried: list[list[str]] = []
    # Another set may do if one is unreadable, or is outdated although a wrong clock gave it the latest name.
    for stored in find_sets(destination, destination.sizes(), lambda error: None):
        shards = [each.shard for each in stored.shards]
        others = [asyncio.run(clusters.locate(shard)) for shard in shards if not is_at_endpoints(shard)]
        if others and others not in tried and any(map(is_at_endpoints, shards)):
            tried.append(others)
            try:
                found = asyncio.run(clusters.at_endpoints(",".join(others)))
            except NotDone:
                continue        # the caller reports on the endpoints themselves
            if expecting := [each for each in found if any(map(is_at_endpoints, each.shards))]:
                return expecting
    return []


class BackupRun:
    """Backs up the deployment of the clusters in `known`."""

    def __init__(self, clusters: Clusters, known: list[Description], destination: Destination, name: str) -> None:
        assert known[0].record is not None
        self.clusters = clusters
        self._known = known
        self._deployment = known[0].record.deployment
        self._destination = destination
        self._writer = SetWriter(destination, name)
        self.shards: list[Shard] = []
        """All shards in slot order, including those that do not respond."""
        self.failures: dict[str, FastKVError] = {}
        """Why a shard has no backup, by name."""
        self.is_complete = False

    @property
    def stored(self) -> StoredSet:
        """What has been saved."""
        return StoredSet(self._writer.name, self._writer.saved, self.is_complete)

    async def find_shards(self) -> None:
        """Ask each shard about itself and the others, because a node may not have learned of a recent split."""
        asked = set(self.failures)
        while True:
            self.shards = resolve(shard for each in self._known for shard in each.shards)
            if not (unasked := [shard for shard in self.shards if shard.name not in asked]):
                break
            asked.update(shard.name for shard in unasked)
            await asyncio.gather(*map(self._ask, unasked))
        # Only a shard itself knows its current addresses. Of two claims with one epoch, `resolve` takes the first.
        self.shards = resolve([*(each.cluster for each in self._known if each.cluster.slots), *self.shards])
        self.failures = {each.name: self.failures[each.name] for each in self.shards if each.name in self.failures}

    async def _ask(self, shard: Shard) -> None:
        try:
            found = await self.clusters.describe(shard)
        except FastKVError as error:
            self.failures[shard.name] = error
            return
        if found.role == RESTORED:
            self.failures[shard.name] = _not_initialized(found)
        elif found.record is None or (found.cluster.name, found.record.deployment) != (shard.name, self._deployment):
            message = f"another cluster, {found.cluster.name!r}, is at {self.clusters.endpoints_of(shard)}"
            self.failures[shard.name] = WrongCluster(message)
        else:
            self._known.insert(0, found)

    async def claim(self, run: str, job: str) -> str:
        """Return the job that takes a run's backup: the first to ask the first shard that responds."""
        shard = next((each for each in self.shards if each.name not in self.failures), None)
        if shard is None:
            return job
        request = {"do": "backup_claim", "run": f"{run} {self._destination.locate('')}", "by": job}
        async with await self.clusters.client(shard) as kv:
            return str((await kv.admin(request))["by"])

    def save(self) -> None:
        """Save each shard that can be saved. Without `failures`, raises BadBackup unless the set is complete."""
        while waiting := self._unsaved():
            for shard in waiting:
                self._save_shard(shard)
            if self._writer.missing_slots and not self.failures:        # a split may have finished meanwhile
                asyncio.run(self.find_shards())
        if not self.failures:
            self._writer.finish()
            self.is_complete = True

    def _unsaved(self) -> list[Shard]:
        attempted = {each.shard.name for each in self._writer.saved} | self.failures.keys()
        return [shard for shard in self.shards if shard.name not in attempted]

    def _save_shard(self, shard: Shard) -> None:
        name_for = partial(self._writer.name_for, shard, self._deployment)
        store = partial(store_backup, destination=self._destination, name_for=name_for)
        endpoints = self.clusters.endpoints_of(shard)
        try:
            self._writer.add(shard, fetch_backup(endpoints, shard.name, False, BACKUP_TIMEOUT_S, store))
        except FastKVError as error:
            self.failures[shard.name] = error
        except OSError as error:
            self.failures[shard.name] = StorageError(str(error))
