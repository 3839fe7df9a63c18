"""Formats items as JSON fields or text lines, with their remaining TTLs."""

import codecs
import sys
import time

import click
import orjson

from fastkv.cli.output import as_fields, escape_bytes, on_terminal
from fastkv.client import Client, Item, SyncScan
from fastkv.codec.items import TYPES_WITH_VALUES


class TtlLookup:
    """Computes the remaining TTL of expiring keys in cluster time.

    The cluster is queried lazily and at most once, because a result may contain no expiring key.
    """

    def __init__(self, kv: Client) -> None:
        self._kv = kv
        self._fetched_at: float | None = None
        self._time_ms = 0
        self._left_ms: dict[int, int] = {}

    def left_s(self, item: Item) -> float:
        """Return the seconds left on the item's lease or TTL, or 0 if it has expired."""
        if self._fetched_at is None:
            leases = self._kv.leases()
            self._fetched_at, self._time_ms = time.monotonic(), leases.time_ms
            self._left_ms = {one.lease_id: one.left_ms for one in leases.leases}
        left_ms = item.deadline_ms - self._time_ms if item.deadline_ms else self._left_ms.get(item.lease, 0)
        return max(0.0, round(left_ms / 1000 - (time.monotonic() - self._fetched_at), 3))


def item_fields(item: Item, ttls: TtlLookup | None = None) -> dict[str, object]:
    """Return an item's JSON fields. With `ttls`, include the remaining TTL of an expiring key."""
    value = {} if item.value is None else as_fields("value", item.value)
    kind = {} if item.type == "string" else {"type": item.type}
    numbers = {"revision": item.revision, "version": item.version, "create_revision": item.create_revision}
    lease = {"lease": item.lease} if item.lease else {}
    ttl = {"ttl": ttls.left_s(item)} if ttls and (item.lease or item.deadline_ms) else {}
    stale = {} if item.applied_index is None else {"applied_index": item.applied_index, "age_ms": item.age_ms}
    return {**as_fields("key", item.key), **value, **kind, **numbers, **lease, **ttl, **stale}


def not_a_string(item: Item) -> str:
    """Return the message for a key whose value cannot be printed or exported."""
    return f"the key {escape_bytes(item.key[:60])!r} is a {item.type}, not a string"


def print_items(scan: SyncScan, ttls: TtlLookup | None, *, as_json: bool) -> None:
    """Print one item per line.

    The remaining TTL appears only in JSON and on a terminal, so that scripts always get just the key and the value.
    """
    if as_json:
        while page := scan.next_page():
            click.echo(b"\n".join(orjson.dumps(item_fields(item, ttls)) for item in page))
    elif on_terminal():
        while page := scan.next_page():
            click.echo("\n".join(_line(item) + _time_left(item, ttls) for item in page))
    else:
        while lines := scan.next_lines():
            _write(lines)


def _line(item: Item) -> str:
    if item.type not in TYPES_WITH_VALUES:
        return escape_bytes(item.key) + click.style(f"\t({item.type})", dim=True)
    return escape_bytes(item.key) if item.value is None else f"{escape_bytes(item.key)}\t{escape_bytes(item.value)}"


def _write(text: bytes) -> None:
    """Print UTF-8 in the output's encoding. Bypasses click, which would scan all of the text for colour codes."""
    if codecs.lookup(sys.stdout.encoding).name == "utf-8":
        sys.stdout.buffer.write(text)
    else:
        sys.stdout.write(text.decode())
    sys.stdout.flush()


def _time_left(item: Item, ttls: TtlLookup | None) -> str:
    if not ttls or not (item.lease or item.deadline_ms):
        return ""
    return click.style(f"\t({ttls.left_s(item):g} s left)", dim=True)
