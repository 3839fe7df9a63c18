"""Key expiry: the EXPIRE and TTL families, and the expiry options of SET and GETEX.

A deadline in the past deletes the key immediately.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from fastkv.api.redis.command_table import ONE_KEY, Command, KeyHandler
from fastkv.api.redis.counters import INT64_MAX, INT64_MIN, parse_int64
from fastkv.api.redis.replies import CommandError, Reply, printable
from fastkv.api.redis.txn_buffer import TxnBuffer, expiry_after, expiry_at
from fastkv.wire.requests import Expiry

UNITS = {b"ex": 1000, b"px": 1, b"exat": 1000, b"pxat": 1}
"""The expiry options, with the length of their unit in milliseconds."""
FROM_NOW = (b"ex", b"px")


def parse_expiry(keys: TxnBuffer, option: bytes, text: bytes, command: str) -> Expiry:
    """Return the expiry for an option such as `EX 10`. Raise CommandError if the time is invalid."""
    number = parse_int64(text)
    invalid = CommandError(f"ERR invalid expire time in '{command}' command")
    if number <= 0 or number > INT64_MAX // UNITS[option]:
        raise invalid
    time_ms = number * UNITS[option]
    if option in FROM_NOW:
        if time_ms > INT64_MAX - keys.now_ms:
            raise invalid
        return expiry_after(time_ms, keys.now_ms)
    return expiry_at(time_ms)


def put_or_expire(keys: TxnBuffer, key: bytes, data: bytes, expiry: Expiry | None) -> None:
    """Store a value with an expiry from `parse_expiry`, or delete the key if its deadline has passed."""
    if expiry is not None and 0 < expiry.deadline_ms <= keys.now_ms:
        keys.delete(key)
    else:
        keys.put(key, data, expiry)


# -- setting an expiry -------------------------------------------------------------------------------------------------


def _conditions(options: Sequence[bytes]) -> set[bytes]:
    """Parse the options NX, XX, GT and LT."""
    found = set()
    for option in options:
        if option.lower() not in (b"nx", b"xx", b"gt", b"lt"):
            raise CommandError(f"ERR Unsupported option {printable(option)}")
        found.add(option.lower())
    if b"nx" in found and len(found) > 1:
        raise CommandError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if {b"gt", b"lt"} <= found:
        raise CommandError("ERR GT and LT options at the same time are not compatible")
    return found


def _allowed(conditions: set[bytes], deadline: int, current: int | None) -> bool:
    """Return whether the conditions allow the new deadline. A key without a deadline counts as expiring last."""
    if current is None:
        return not conditions & {b"xx", b"gt"}
    if b"nx" in conditions or (b"gt" in conditions and deadline <= current):
        return False
    return b"lt" not in conditions or deadline < current


def _expire(name: str, unit: int, *, from_now: bool) -> KeyHandler:
    def expire(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
        key, text, *options = arguments
        conditions = _conditions(options)
        number = parse_int64(text) * unit
        deadline = number + keys.now_ms if from_now else number
        if not INT64_MIN <= number <= INT64_MAX or deadline > INT64_MAX:
            raise CommandError(f"ERR invalid expire time in '{name}' command")
        value = keys.get(key)
        if value is None or not _allowed(conditions, deadline, keys.deadline_ms(value)):
            return 0
        if deadline <= keys.now_ms:
            keys.delete(key)
        else:
            keys.put(key, value.data, expiry_after(number, keys.now_ms) if from_now else expiry_at(deadline))
        return 1

    return expire


def persist(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """PERSIST key: remove the expiry. Return 1 if the key had one."""
    value = keys.get(arguments[0])
    if value is None or not value.expiry:
        return 0
    keys.put(arguments[0], value.data)
    return 1


# -- reading an expiry -------------------------------------------------------------------------------------------------


def _ttl_command(shown: Callable[[int, int], int]) -> KeyHandler:
    """Return a handler that reports a deadline: -2 if the key does not exist, -1 if it has no deadline."""

    def report(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
        value = keys.get(arguments[0])
        if value is None:
            return -2
        deadline = keys.deadline_ms(value)
        return -1 if deadline is None else shown(deadline, keys.now_ms)

    return report


COMMANDS = (
    Command("expire", -3, _expire("expire", 1000, from_now=True), keys=ONE_KEY, reads=True, writes=True),
    Command("pexpire", -3, _expire("pexpire", 1, from_now=True), keys=ONE_KEY, reads=True, writes=True),
    Command("expireat", -3, _expire("expireat", 1000, from_now=False), keys=ONE_KEY, reads=True, writes=True),
    Command("pexpireat", -3, _expire("pexpireat", 1, from_now=False), keys=ONE_KEY, reads=True, writes=True),
    Command("persist", 2, persist, keys=ONE_KEY, reads=True, writes=True),
    Command(
        "ttl", 2, _ttl_command(lambda deadline, now: (max(0, deadline - now) + 500) // 1000), keys=ONE_KEY, reads=True
    ),
    Command("pttl", 2, _ttl_command(lambda deadline, now: max(0, deadline - now)), keys=ONE_KEY, reads=True),
    Command("expiretime", 2, _ttl_command(lambda deadline, now: (deadline + 500) // 1000), keys=ONE_KEY, reads=True),
    Command("pexpiretime", 2, _ttl_command(lambda deadline, now: deadline), keys=ONE_KEY, reads=True),
)
