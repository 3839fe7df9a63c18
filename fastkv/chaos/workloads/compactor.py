"""Compacts the history through etcd's API, as Kubernetes does. All later revisions must stay available."""

import asyncio
import contextlib
from collections import deque

from fastkv.chaos.workloads.etcd_adapter import EtcdAdapter
from fastkv.errors import NotDone, OutcomeUnknown

INTERVAL_S = 2.0
KEPT_INTERVALS = 3


class Compactor:
    """Compacts periodically, at the revision of several intervals ago."""

    def __init__(self, adapter: EtcdAdapter) -> None:
        self._adapter = adapter
        self.revision = 0
        """The newest revision at which a compaction was requested, whatever became of it."""

    async def run(self) -> None:
        """Compact until cancelled."""
        revisions: deque[int] = deque(maxlen=KEPT_INTERVALS)
        try:
            while True:
                await asyncio.sleep(INTERVAL_S)
                with contextlib.suppress(NotDone, OutcomeUnknown):      # the next compaction includes this one
                    if len(revisions) == KEPT_INTERVALS and revisions[0] > self.revision:
                        self.revision = revisions[0]
                        await self._adapter.compact(self.revision)
                    revisions.append(await self._adapter.revision())
        finally:
            await self._adapter.close()
