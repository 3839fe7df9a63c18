"""Reads the output of `etcdctl -w json`: responses to `get`, and to `lease timetolive` for the keys' leases."""

from collections.abc import Iterator, Sequence
from typing import Any

from fastkv.import_export.records import BadImportError, Entry, Refused, UnreadableError, from_base64, incomplete

Document = tuple[int, dict[str, Any]]
"""A starting line number and the response at that line."""


def is_etcd(found: object) -> bool:
    """Return whether a JSON value is one of these responses."""
    if not isinstance(found, dict):
        return False
    return isinstance(found.get("header"), dict) or not isinstance(found.get("kvs", ""), str) or _is_lease(found)


def _is_lease(found: dict[str, Any]) -> bool:
    return isinstance(found.get("granted-ttl"), int)


def read_etcd(documents: Sequence[Document], *, partial: bool) -> Iterator[Entry | Refused]:
    """Yield the keys of the responses. Raises BadImportError if keys are missing, unless `partial`."""
    leases = {_integer(*each, "id"): _integer(*each, "ttl") for each in documents if _is_lease(each[1])}
    ranges = [(line, found) for line, found in documents if not _is_lease(found)]
    for line, found in ranges:
        kvs = found.get("kvs") or []
        if not isinstance(kvs, list) or not all(isinstance(pair, dict) for pair in kvs):
            raise BadImportError(f"line {line}: kvs is not an array of objects")
    if not partial:
        _check_complete(ranges)
    for line, found in ranges:
        for number, pair in enumerate(found.get("kvs") or [], 1):
            lease = _integer(line, pair, "lease")
            try:    # etcd omits an empty value
                key, value = from_base64(pair.get("key"), "key"), from_base64(pair.get("value", ""), "value")
            except UnreadableError as error:
                yield Refused(line, f"pair {number} of kvs: {error}")
            else:   # an expired lease has the ttl -1
                yield Entry(line, key, value, leases.get(lease), leased=lease != 0)


def _check_complete(ranges: Sequence[Document]) -> None:
    """Check that every response truncated by a limit is followed by its next page."""
    for (line, found), following in zip(ranges, [*ranges[1:], None], strict=False):
        kvs, count = found.get("kvs") or [], _integer(line, found, "count")
        # `count` is the number of keys from the page's first key on.
        continued = following is not None and _integer(*following, "count") == count - len(kvs)
        if (found.get("more") or count > len(kvs)) and not continued:
            raise incomplete(f"etcd's response has {len(kvs):,} of {count:,} keys; run etcdctl get without --limit")
    pairs = [pair for _, found in ranges for pair in found.get("kvs") or []]
    if len(pairs) > 1 and not any("value" in pair for pair in pairs):
        raise incomplete("no key in etcd's response has a value; run etcdctl get without --keys-only")


def _integer(line: int, found: dict[str, Any], name: str) -> int:
    """Return a field that etcd omits if it is 0, and that its HTTP gateway writes as a string."""
    try:
        return int(found.get(name, 0))
    except (TypeError, ValueError, OverflowError):
        raise BadImportError(f"line {line}: {name} is not an integer") from None
