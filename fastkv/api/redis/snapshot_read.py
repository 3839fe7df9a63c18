"""Reads keys, all as of one moment, however much they hold together."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence

from fastkv._core.codes import MAX_STEPS, Opcode, Status
from fastkv.api.redis.replies import Refused
from fastkv.api.redis.service_call import Told, told
from fastkv.service.interface import Deliver, Service
from fastkv.service.principal import Caller
from fastkv.wire.client import Record, decode_record
from fastkv.wire.transactions import Outcome, decode_outcome, encode_reads

MOST_BYTES = 64 << 20
AT_A_TIME = 64
"""Keys that are read next to each other where they do not fit into one answer."""
TRIES = 10

Found = dict[bytes, Record | None]


async def read(service: Service, caller: Caller, keys: Iterable[bytes], *, stale: bool = False) -> Found:
    """The records of these keys, None for those that are not there. `stale` counts where one answer holds them all."""
    keys = list(keys)

    def begin(deliver: Deliver) -> None:
        if stale:
            service.read_stale(caller, keys, deliver)
        else:
            service.write(caller, Opcode.TXN, b"", encode_reads(keys), deliver)

    if len(keys) <= MAX_STEPS:
        answer = await told(begin, taken=frozenset({Status.OK, Status.TRANSACTION_TOO_LARGE}))
        if answer.status == Status.OK:
            return records(keys, decode_outcome(answer.payload))
    for _ in range(TRIES):
        found = await _read_apart(service, caller, keys)
        if found is not None:
            return found
    raise Refused("LOADING these keys change faster than they can be read; see history.bytes")


def records(keys: Iterable[bytes], outcome: Outcome) -> Found:
    """What a transaction has answered that has read these keys."""
    return {
        key: decode_record(result.answer) if result.answer else None
        for key, result in zip(keys, outcome.results, strict=True)
    }


async def _read_apart(service: Service, caller: Caller, keys: Sequence[bytes]) -> Found | None:
    """Read them one by one, as of the revision that there is now. None if the history does not go back to it."""
    now = await told(lambda deliver: service.write(caller, Opcode.TXN, b"", encode_reads([]), deliver))
    found: Found = {}
    nbytes = 0
    at_a_time = min(AT_A_TIME, MOST_BYTES // service.config.limits.value_bytes)
    for start in range(0, len(keys), at_a_time):
        some = keys[start : start + at_a_time]
        answers = await asyncio.gather(*(_read_as_of(service, caller, key, now.revision) for key in some))
        for key, answer in zip(some, answers, strict=True):
            if answer.status == Status.COMPACTED:
                return None
            found[key] = decode_record(answer.payload) if answer.status == Status.OK else None
            nbytes += len(answer.payload)
        if nbytes > MOST_BYTES:
            raise Refused(f"ERR these keys hold more than {MOST_BYTES >> 20} MiB together")
    return found


async def _read_as_of(service: Service, caller: Caller, key: bytes, revision: int) -> Told:
    return await told(
        lambda deliver: service.read_as_of(caller, key, revision, deliver),
        taken=frozenset({Status.OK, Status.KEY_NOT_FOUND, Status.COMPACTED}),
    )
