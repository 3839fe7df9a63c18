"""What can go wrong, and how a check reports it."""

import time
from collections.abc import Callable
from enum import Enum


class Fault(Enum):
    FALSE_REPORT = "a command exited with 0, but what it printed is not true"
    PARTIAL_BACKUP = "a backup has only one shard, and the command did not say so"
    LATE_REVOCATION = "a change of users exited with 0 before it reached all shards and sites"
    NO_REVOCATION = "a change of users did not reach the running shards, or did not name what it has not reached"
    TRACEBACK = "a command or a node crashed"
    UNEXPLAINED = "`shard status` does not explain the state"
    STUCK = "the printed advice does not lead to a healthy cluster"
    DISCONNECTED = "the shards do not reach each other"
    LOST_WRITE = "an acknowledged write is lost"
    TWO_OWNERS = "a slot has two owners"
    WRONG_USERS = "a removed user can log in, or a new one cannot"
    ANONYMOUS_READ = "a shard serves clients without credentials"
    UNCONFIRMED = "writes were dropped without a confirmation"
    TWO_WRITERS = "nodes that reach each other serve different histories"
    WRONG_SIDE = "a side serves after it has met the one that the operator chose later"
    UNREPORTED = "a cluster has met another under its name, and does not report it"
    BLOCKED_BY_SHARD = "a shard that is down keeps a command from the others"


class ViolationError(AssertionError):
    def __init__(self, fault: Fault, detail: str) -> None:
        super().__init__(f"{fault.value}: {detail}")
        self.fault = fault


class Checker:
    """Raises ViolationError for a condition that does not hold."""

    def __init__(self, patience_s: float) -> None:
        self.patience_s = patience_s

    def require(self, condition: object, fault: Fault, detail: str) -> None:
        if not condition:
            raise ViolationError(fault, detail)

    def require_eventually(self, find_problem: Callable[[], str], fault: Fault) -> None:
        deadline = time.monotonic() + self.patience_s
        while problem := find_problem():
            if time.monotonic() > deadline:
                raise ViolationError(fault, problem)
            time.sleep(0.1)
