"""Admission control: a node rejects writes while its disk is full, and all requests while its state may be corrupt."""

from __future__ import annotations

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import StoreFull, StoreUnavailable
from fastkv.node.hash_check import HashChecker
from fastkv.node.write_path import WritePath
from fastkv.storage.interfaces import LogStore


class AdmissionControl:
    """Sets the status with which the ingress rejects requests, and clears it when the cause is gone."""

    def __init__(
        self, ingress: Ingress, machine: StateMachine, log: LogStore, writes: WritePath, hash_checker: HashChecker
    ) -> None:
        self._ingress = ingress
        self._machine = machine
        self._log = log
        self._writes = writes
        self._hash_checker = hash_checker
        self._last_alarm = ""

    @property
    def disk_full(self) -> bool:
        """Whether writes are rejected because the disk is full."""
        return self._ingress.refuse_writes == Status.NO_SPACE

    def check_alarm(self) -> None:
        """Update the admission state if the alarm was raised or cleared. Called on each pump."""
        if self._hash_checker.alarm != self._last_alarm:
            self.update()

    def update(self) -> None:
        """Recompute which requests are rejected, and with which status. Called each tick."""
        ingress, machine = self._ingress, self._machine
        if ingress.refuse_writes == Status.SHUTTING_DOWN:
            return
        error = machine.checkpoint_error
        if store_full := isinstance(error, StoreFull) and not isinstance(error, StoreUnavailable):
            self._log.shrink()
        full = (machine.over_limit and store_full) or not self._log.has_space(ingress.open_limit_bytes)
        self._last_alarm = self._hash_checker.alarm
        ingress.refuse_reads = Status.CORRUPT_STATE if self._last_alarm else Status.OK
        if refuse := ingress.refuse_reads or (Status.NO_SPACE if full else Status.OK):
            self._writes.refuse_waiting(refuse)
        ingress.refuse_writes = refuse
