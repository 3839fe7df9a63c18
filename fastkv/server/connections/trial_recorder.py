"""Starts and ends a node's `Trial`, adds what the counters of scripts show, and keeps the record in a file."""

import asyncio
import logging
from collections import Counter
from pathlib import Path

import orjson

from fastkv._core.internal_key import split_key
from fastkv.api.binary.server import BinaryServer
from fastkv.api.redis.all_shards import table as all_shards
from fastkv.service.diagnostics.fields import Json
from fastkv.service.node_service import NodeService
from fastkv.service.reports.request_metrics import REDIS_ROWS
from fastkv.service.shards.trial import Finding, TrialRecord
from fastkv.support.fsync import write_durably
from fastkv.wire.shards import ACTIVE

log = logging.getLogger(__name__)

TRIAL_FILE = "shard_trial.json"
SAMPLE_S = 1.0
SAVE_COUNTS_S = 30.0
"""How long higher counts may stay unsaved. A new kind of finding is saved with the next sample."""
BEFORE_INIT = "(opened before init)"

Totals = Counter[tuple[Finding, str]]
"""Counts by finding and example."""


class TrialRecorder:
    """The trial of one node."""

    def __init__(self, directory: Path, service: NodeService, binary: BinaryServer) -> None:
        self._path = directory / TRIAL_FILE
        self._service = service
        self._trial = service.trial
        self._binary = binary
        self._stored = _read(self._path)
        """The record from before a restart. The log's replay may pass through other states before it is needed."""
        self._totals = Totals()
        """The counters at the last sample."""
        self._task: asyncio.Task[None] | None = None
        self._closing = asyncio.Event()
        service.diagnostics.sources["trial"] = self._report
        service.shards.on_change.append(self._follow_record)

    def start(self) -> None:
        """Begin or continue the trial, if the applied record has one."""
        self._follow_record()

    async def close(self) -> None:
        """Save the record."""
        self._closing.set()
        if self._task is not None:
            await self._task

    def _follow_record(self) -> None:
        local, current = self._service.local_shard, self._trial.record
        slots = local.slots
        if slots is None or local.role != ACTIVE or slots.is_partial:
            self._stored = current or self._stored      # a cancelled split continues the trial
            self._trial.record = None
        elif current is None or current.deployment != slots.record.deployment:
            self._begin(slots.record.deployment)

    def _begin(self, deployment: str) -> None:
        trial, stored = self._trial, self._stored
        trial.record = stored if stored is not None and stored.deployment == deployment else TrialRecord(deployment)
        self._totals = self._read_totals()
        self._binary.trial_requests.note_open_clients()
        for wanted in self._service.watches.filters():
            if not wanted.notifications and wanted.end is not None:
                (db, start), (end_db, end) = split_key(wanted.start), split_key(wanted.end)
                trial.note_range(Finding.WATCH, start, end if end_db == db else b"", BEFORE_INIT)
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._run())

    # -- sampling ------------------------------------------------------------------------------------------------------

    def _report(self, request: Json) -> Json:
        self._sample()
        return {} if self._trial.record is None else self._trial.record.to_json()

    def _sample(self) -> None:
        if (record := self._trial.record) is None:
            return
        record.follow_clock()
        before, self._totals = self._totals, self._read_totals()
        for (finding, example), count in (self._totals - before).items():
            self._trial.note(finding, example, count)

    def _read_totals(self) -> Totals:
        totals = Totals()
        for row, count in enumerate(self._service.activity.script_calls):
            if count and (name := REDIS_ROWS[row]) in all_shards.NAMES:
                totals[Finding.REDIS_ALL_KEYS, f"{name.upper()} in a script"] += count
        for script, count in self._service.scripts.cross_slot_calls.items():
            totals[Finding.REDIS_SCRIPT, f"script {script.decode()}"] += count
        return totals

    # -- the file ------------------------------------------------------------------------------------------------------

    async def _run(self) -> None:
        loop, closing = asyncio.get_running_loop(), asyncio.ensure_future(self._closing.wait())
        saved, saved_kinds, due_at = b"", None, 0.0
        is_last = False
        while not is_last:
            await asyncio.wait([closing], timeout=SAMPLE_S)
            is_last = closing.done()
            self._sample()
            if (record := self._trial.record) is None:
                continue
            kinds = record.deployment, len(record.counts)
            if kinds != saved_kinds or loop.time() >= due_at or is_last:
                encoded = orjson.dumps(record.to_json())
                if encoded != saved and await self._save(encoded):
                    saved = encoded
                saved_kinds, due_at = kinds, loop.time() + SAVE_COUNTS_S

    async def _save(self, encoded: bytes) -> bool:
        try:
            await asyncio.to_thread(write_durably, self._path, encoded)
        except OSError as error:        # no acknowledged write depends on this file
            log.warning("cannot write %s, retrying in %g s: %s", self._path, SAVE_COUNTS_S, error)
            return False
        return True


def _read(path: Path) -> TrialRecord | None:
    try:
        return TrialRecord.from_json(orjson.loads(path.read_bytes()))
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        log.warning("%s is ignored, so the report before the first split lacks earlier requests: %s", path, error)
        return None
