"""When keys end: the commands that say and ask it, and the options of SET and GETEX.

A time that has passed already deletes the key at once.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from fastkv.api.redis.command_table import ONE, Command, OnKeys
from fastkv.api.redis.counters import LEAST, MOST, whole
from fastkv.api.redis.replies import Answer, Refused, quoted
from fastkv.api.redis.txn_buffer import Keyspace, lasting, until

UNITS = {b"ex": 1000, b"px": 1, b"exat": 1000, b"pxat": 1}
"""The options that name a time, and the milliseconds of their unit."""
FROM_NOW = (b"ex", b"px")


def lease_for(keys: Keyspace, option: bytes, text: bytes, command: str) -> int | None:
    """The lease that `EX 10` and the like mean. None if the time has passed. Refused if there is no such time."""
    number = whole(text)
    invalid = Refused(f"ERR invalid expire time in '{command}' command")
    if number <= 0 or number > MOST // UNITS[option]:
        raise invalid
    time_ms = number * UNITS[option]
    if option in FROM_NOW:
        if time_ms > MOST - keys.now_ms:
            raise invalid
        return lasting(time_ms, keys.now_ms)
    return until(time_ms) if time_ms > keys.now_ms else None


def put_or_end(keys: Keyspace, key: bytes, data: bytes, lease: int | None) -> None:
    """Store a value with what `lease_for` says: one whose time has passed is gone already."""
    if lease is None:
        keys.delete(key)
    else:
        keys.put(key, data, lease)


# -- saying it ---------------------------------------------------------------------------------------------------------


def _conditions(options: Sequence[bytes]) -> set[bytes]:
    """NX, XX, GT and LT behind a time."""
    found = set()
    for option in options:
        if option.lower() not in (b"nx", b"xx", b"gt", b"lt"):
            raise Refused(f"ERR Unsupported option {quoted(option)}")
        found.add(option.lower())
    if b"nx" in found and len(found) > 1:
        raise Refused("ERR NX and XX, GT or LT options at the same time are not compatible")
    if {b"gt", b"lt"} <= found:
        raise Refused("ERR GT and LT options at the same time are not compatible")
    return found


def _allowed(conditions: set[bytes], deadline: int, standing: int | None) -> bool:
    """Whether the conditions let a key have this deadline. One that has none ends later than any other."""
    if standing is None:
        return not conditions & {b"xx", b"gt"}
    if b"nx" in conditions or (b"gt" in conditions and deadline <= standing):
        return False
    return b"lt" not in conditions or deadline < standing


def _expire(name: str, unit: int, *, from_now: bool) -> OnKeys:
    def expire(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
        key, text, *options = arguments
        conditions = _conditions(options)
        number = whole(text) * unit
        deadline = number + keys.now_ms if from_now else number
        if not LEAST <= number <= MOST or deadline > MOST:
            raise Refused(f"ERR invalid expire time in '{name}' command")
        value = keys.get(key)
        if value is None or not _allowed(conditions, deadline, keys.deadline_ms(value)):
            return 0
        if deadline <= keys.now_ms:
            keys.delete(key)
        else:
            keys.put(key, value.data, lasting(number, keys.now_ms) if from_now else until(deadline))
        return 1

    return expire


def persist(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """PERSIST key: 1 if it had a deadline."""
    value = keys.get(arguments[0])
    if value is None or not value.lease:
        return 0
    keys.put(arguments[0], value.data)
    return 1


# -- asking it ---------------------------------------------------------------------------------------------------------


def _asked(shown: Callable[[int, int], int]) -> OnKeys:
    """A command that shows a deadline: -2 without the key, -1 without a deadline."""

    def ask(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
        value = keys.get(arguments[0])
        if value is None:
            return -2
        deadline = keys.deadline_ms(value)
        return -1 if deadline is None else shown(deadline, keys.now_ms)

    return ask


COMMANDS = (
    Command("expire", -3, _expire("expire", 1000, from_now=True), keys=ONE, reads=True, writes=True),
    Command("pexpire", -3, _expire("pexpire", 1, from_now=True), keys=ONE, reads=True, writes=True),
    Command("expireat", -3, _expire("expireat", 1000, from_now=False), keys=ONE, reads=True, writes=True),
    Command("pexpireat", -3, _expire("pexpireat", 1, from_now=False), keys=ONE, reads=True, writes=True),
    Command("persist", 2, persist, keys=ONE, reads=True, writes=True),
    Command("ttl", 2, _asked(lambda deadline, now: (max(0, deadline - now) + 500) // 1000), keys=ONE, reads=True),
    Command("pttl", 2, _asked(lambda deadline, now: max(0, deadline - now)), keys=ONE, reads=True),
    Command("expiretime", 2, _asked(lambda deadline, now: (deadline + 500) // 1000), keys=ONE, reads=True),
    Command("pexpiretime", 2, _asked(lambda deadline, now: deadline), keys=ONE, reads=True),
)
