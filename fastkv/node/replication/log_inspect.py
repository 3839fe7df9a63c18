"""Pages of the Raft log, for inspecting a running or stopped node, and for a standby.

Client reads and writes never use this module.
"""

import base64
from collections.abc import Iterable
from typing import Any

from fastkv.kv.entry_format import describe
from fastkv.model.raft_log_types import Segment
from fastkv.raft import RaftLog

PAGE_BYTES = 1 << 20
"""The approximate bytes of log read for one page. It is small because a running node reads on its event loop."""


def page_start_index(first: int, limit: int, base_index: int, last_index: int) -> int:
    """Return the first index of a page: `first`, or that of the last `limit` entries if `first` is 0.

    Entries up to `base_index` are compacted, and are skipped.
    """
    return max(first or last_index - limit + 1, base_index + 1)


def read_page(log: RaftLog, first: int, limit_bytes: int, limit: int) -> list[Segment]:
    """Return the entries from index `first` on, within both limits."""
    found: list[Segment] = []
    # A slice is either on disk or in memory, so a page may need several.
    while limit > 0 and limit_bytes > 0 and (segments := log.slice(first, limit_bytes, limit)):
        found += segments
        limit -= segments[-1].last_index + 1 - first
        limit_bytes -= sum(segment.nbytes for segment in segments)
        first = segments[-1].last_index + 1
    return found


def describe_entries(segments: Iterable[Segment]) -> list[dict[str, Any]]:
    """Describe each entry as `{"index", "term", "kind", "bytes"}`.

    A write also has `key` (or `key_base64`) and `value_bytes`, and `if_revision` if it is conditional. It has `db`
    unless it is in database 0. An entry of Redis commands has the first key that it changes, and their number in
    `keys`.
    """
    entries = []
    for segment in segments:
        for index, entry in enumerate(segment.batch.entries(), segment.first_index):
            summary = describe(entry)
            line: dict[str, Any] = {"index": index, "term": segment.term, "kind": summary.name, "bytes": summary.nbytes}
            if summary.db:
                line["db"] = summary.db
            if summary.key:
                line.update(_as_text(summary.key))
                line.update({"keys": summary.key_count} if summary.key_count else {"value_bytes": len(summary.value)})
            if summary.compare is not None:
                line["if_revision"] = summary.compare
            entries.append(line)
    return entries


def _as_text(key: bytes) -> dict[str, str]:
    try:
        return {"key": key.decode()}
    except UnicodeDecodeError:
        return {"key_base64": base64.b64encode(key).decode()}
