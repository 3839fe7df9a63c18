"""Pages of the log for people to read: each entry is described in plain values.

They show the log of a running node, or the files of a stopped one. No client's read or write comes through here.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable
from typing import Any

from fastkv.kv.entry_format import describe
from fastkv.raft_log_types import Segment

PAGE_BYTES = 1 << 20
"""About how much of the log is read for one page. A running node reads it on its event loop, so it is little."""


def page_start_index(first: int, limit: int, base_index: int, last_index: int) -> int:
    """The first entry of a page of `limit` entries: `first`, or if that is 0, `limit` entries before the log's end.

    Entries up to `base_index` were deleted, and are skipped.
    """
    return max(first or last_index - limit + 1, base_index + 1)


def describe_entries(segments: Iterable[Segment]) -> list[dict[str, Any]]:
    """Each entry as `{"index", "term", "kind", "bytes"}`, and of a write `key` (or `key_base64`) and `if_revision`."""
    entries = []
    for segment in segments:
        for index, entry in enumerate(segment.batch.entries(), segment.first_index):
            summary = describe(entry)
            line: dict[str, Any] = {"index": index, "term": segment.term, "kind": summary.name, "bytes": summary.nbytes}
            if summary.key:
                line.update(_as_text(summary.key))
                line["value_bytes"] = len(summary.value)
            if summary.compare is not None:
                line["if_revision"] = summary.compare
            entries.append(line)
    return entries


def _as_text(key: bytes) -> dict[str, str]:
    try:
        return {"key": key.decode()}
    except UnicodeDecodeError:
        return {"key_base64": base64.b64encode(key).decode()}
