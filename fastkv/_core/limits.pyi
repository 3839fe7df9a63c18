import logging
from enum import IntEnum
from typing import NamedTuple

log: logging.Logger
LOG_INTERVAL_S: int

class Limit(IntEnum):
    REQUEST_MEMORY = 1
    REQUEST_DURATION = 2
    ENTRY_SIZE = 3
    LEASE_MEMORY = 4
    REPLY_SIZE = 5
    SCRIPT_MEMORY = 6
    INTERMEDIATE_MEMORY = 7
    VALUE_SIZE = 8
    STALL_DURATION = 9
    FRAME_SIZE = 10
    BODY_SIZE = 11
    RANGE_SIZE = 12
    MATCH_STEPS = 13
    RANGES_MEMORY = 14
    MESSAGE_SIZE = 15
    DISK_SPACE = 16
    LEASE_COUNT = 17
    IDEMPOTENCY_MEMORY = 18

class RequestLimits(NamedTuple):
    memory_bytes: int = ...
    duration_ms: int = ...
    entry_bytes: int = ...

def refusal(limit: int, measured: int, maximum: int) -> bytes: ...
def maximum_of(limits: RequestLimits, limit: Limit) -> int: ...
def max_changed_keys(limits: RequestLimits) -> int: ...
