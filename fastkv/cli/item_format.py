"""Keys with what is stored under them, as commands print them: JSON fields, lines, and how long a key still lives."""

from __future__ import annotations

import codecs
import sys
import time

import click

from fastkv.cli.json_codec import dumps
from fastkv.cli.output import as_fields, escape_bytes, on_terminal
from fastkv.client import Client, Item, SyncScan


class Deadlines:
    """How long keys with a lease or a time of their own still live, by the cluster's time.

    The cluster is asked once, for the first such key: there may be none.
    """

    def __init__(self, kv: Client) -> None:
        self._kv = kv
        self._asked_at: float | None = None
        self._time_ms = 0
        self._left_ms: dict[int, int] = {}

    def left_s(self, item: Item) -> float:
        """The seconds that are left of an item's lease, or of its own time; 0 if it has ended meanwhile."""
        if self._asked_at is None:
            leases = self._kv.leases()
            self._asked_at, self._time_ms = time.monotonic(), leases.time_ms
            self._left_ms = {one.lease_id: one.left_ms for one in leases.leases}
        left_ms = item.deadline_ms - self._time_ms if item.deadline_ms else self._left_ms.get(item.lease, 0)
        return max(0.0, round(left_ms / 1000 - (time.monotonic() - self._asked_at), 3))


def item_fields(item: Item, deadlines: Deadlines | None = None) -> dict[str, object]:
    """An item as JSON has it. With `deadlines`, also how many seconds a key that ends by itself has left."""
    value = {} if item.value is None else as_fields("value", item.value)
    numbers = {"revision": item.revision, "version": item.version, "create_revision": item.create_revision}
    lease = {"lease": item.lease} if item.lease else {}
    ttl = {"ttl": deadlines.left_s(item)} if deadlines and (item.lease or item.deadline_ms) else {}
    stale = {} if item.applied_index is None else {"applied_index": item.applied_index, "age_ms": item.age_ms}
    return {**as_fields("key", item.key), **value, **numbers, **lease, **ttl, **stale}


def say_items(scan: SyncScan, deadlines: Deadlines | None, *, as_json: bool) -> None:
    """Print each item on a line of its own. How long a key still lives is for people and for JSON.

    A program that reads lines gets the key and the value alone, whoever gives a key a time to live.
    """
    if as_json:
        while page := scan.next_page():
            click.echo(b"\n".join(dumps(item_fields(item, deadlines)) for item in page))
    elif on_terminal():
        while page := scan.next_page():
            click.echo("\n".join(_line(item) + _time_left(item, deadlines) for item in page))
    else:
        while lines := scan.next_lines():
            _write(lines)


def _line(item: Item) -> str:
    return escape_bytes(item.key) if item.value is None else f"{escape_bytes(item.key)}\t{escape_bytes(item.value)}"


def _write(text: bytes) -> None:
    """Print UTF-8 in the output's encoding. Not by click, which would look for colours in all of it."""
    if codecs.lookup(sys.stdout.encoding).name == "utf-8":
        sys.stdout.buffer.write(text)
    else:
        sys.stdout.write(text.decode())
    sys.stdout.flush()


def _time_left(item: Item, deadlines: Deadlines | None) -> str:
    if not deadlines or not (item.lease or item.deadline_ms):
        return ""
    return click.style(f"\t({deadlines.left_s(item):g} s left)", dim=True)
