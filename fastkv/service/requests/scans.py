"""Reads of ranges: the pages of a scan, on whichever node has its view, and the wait before an etcd range."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from fastkv._core.codes import Consistency, FrameFlag, Status
from fastkv._core.frontend.denials import read_denied
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import status_message
from fastkv._core.internal_key import internal_range
from fastkv._core.state.apply import Table
from fastkv._core.state.shards.slots import moved_message
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv._core.state.views.range_view import RangeView
from fastkv._core.unix_time import shift_items
from fastkv.config import NodeConfig
from fastkv.errors import Compacted, CursorExpired, FutureRevision, error_for
from fastkv.kv.range_reads import RangeReaders
from fastkv.kv.scanner import Page, Scanner
from fastkv.model.shard_map import slot_of_range
from fastkv.node import NodeState
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.service.access.principal import UNRESTRICTED, Caller
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.diagnostics.key_tree import KeySearch
from fastkv.service.diagnostics.key_usage import measure_step
from fastkv.service.requests.encoded import Deliver, EncodedService
from fastkv.service.requests.results import Failure
from fastkv.service.requests.scan_forwarding import ScanForwarder, remaining_scan, split_cursor, tag_cursor
from fastkv.service.requests.work_queue import WorkQueue
from fastkv.wire.client import ScanRequest, decode_scan_request, encode_scan_page
from fastkv.wire.peer_requests import ReadPage

EXPIRY_POLL_S = 0.002
"""How often a range read checks whether the expired keys that it waits for have been deleted."""
SHORT_PAGE_ITEMS = 16
"""Such a page, as a lock or a queue reads it, does not wait for longer ones."""


class ScanService:
    """Authorizes and serves the reads of ranges. `request_time` is the clock for timeouts, in seconds."""

    def __init__(
        self, config: NodeConfig, node: NodeState, encoded: EncodedService, peers: PeerRequests,
        request_time: Callable[[], float], work: WorkQueue,
        *, ingress: Ingress, time: ClusterTime, table: Table, scanner: Scanner, ranges: RangeReaders,
    ) -> None:  # fmt: skip
        self._config = config
        self._node = node
        self._ingress, self._time, self._table, self._scanner, self._ranges = ingress, time, table, scanner, ranges
        self._encoded = encoded
        self._request_time = request_time
        self._work = work
        self.forwarder = ScanForwarder(peers, partial(self.scan, UNRESTRICTED, in_turn=True))

    def scan(self, caller: Caller, body: bytes, deliver: Deliver, db: int = 0, *, in_turn: bool = False) -> None:
        """Read one page of a range. `body` is a SCAN request body, and the payload of OK is a SCAN response body.

        The errors are those of a read, and CURSOR_EXPIRED if the cursor's view has been released. With `in_turn`,
        for a client's own request, the page waits in the node's work queue.
        """
        if self._encoded.reject_invalid_db(db, deliver):
            return
        try:
            request = decode_scan_request(body)
        except ValueError as error:
            deliver(Status.INVALID_REQUEST, 0, 0, str(error).encode())
            return

        if not caller.may_read(request.start, request.end, db):
            text = read_denied(caller, request.start, request.end, db)
            deliver(Status.PERMISSION_DENIED, 0, 0, text)
            return
        if request.cursor:
            try:
                owner, cursor = split_cursor(request.cursor)
            except CursorExpired as error:
                deliver(Status.CURSOR_EXPIRED, 0, 0, str(error).encode())
                return
            deliver = self._resuming_if_expired(request, db, cursor, deliver)
            if owner != self._config.node_id:
                self._forward_scan(owner, body, db, deliver)
                return
            request = replace(request, cursor=cursor)

        confirmed = bool(request.cursor) or request.consistency == Consistency.STALE_READ
        serve = partial(self._queue_scan, caller) if in_turn else self._serve_scan
        if confirmed and not self._ingress.refuse_reads:
            serve(request, db, deliver)     # a cursor's view was confirmed when it was opened
        else:
            self._encoded.after_read_index(lambda: serve(request, db, deliver), deliver)

    def _queue_scan(self, caller: Caller, request: ScanRequest, db: int, deliver: Deliver) -> None:
        def serve(done: Callable[[int], None]) -> None:
            def finish(status: int, flags: int, revision: int, payload: bytes) -> None:
                done(len(payload))
                deliver(status, flags, revision, payload)

            if refusal := self._ingress.refuse_reads:
                finish(refusal, 0, 0, status_message(refusal))
            elif caller.may_read(request.start, request.end, db):      # permissions may have changed
                self._serve_scan(request, db, finish)
            else:
                text = read_denied(caller, request.start, request.end, db)
                finish(Status.PERMISSION_DENIED, 0, 0, text)

        if not self._work.submit("short page" if 0 < request.limit <= SHORT_PAGE_ITEMS else "page", serve):
            deliver(Status.OVERLOADED, 0, 0, status_message(Status.OVERLOADED))

    def _resuming_if_expired(self, request: ScanRequest, db: int, cursor: bytes, deliver: Deliver) -> Deliver:
        """Wrap `deliver`: if the cursor's view is gone, read the page from this node's history of the same revision."""

        def first(status: int, flags: int, revision: int, payload: bytes) -> None:
            def second(second_status: int, *result: Any) -> None:
                if second_status in (Status.COMPACTED, Status.FUTURE_REVISION):
                    deliver(status, flags, revision, payload)
                else:
                    deliver(second_status, *result)

            rest = remaining_scan(request, cursor) if status == Status.CURSOR_EXPIRED else None
            if rest is None:
                deliver(status, flags, revision, payload)
            else:
                self._encoded.after_read_index(lambda: self._serve_scan(rest, db, second), deliver)

        return first

    def _forward_scan(self, owner: str, body: bytes, db: int, deliver: Deliver) -> None:
        member = self._node.member(owner)
        if member is None or not member.raft:
            deliver(Status.CURSOR_EXPIRED, 0, 0, b"the cursor's node is not in this cluster; restart the scan")
            return
        self.forwarder.fetch(owner, ReadPage(db, body), deliver)

    def _serve_scan(
        self, request: ScanRequest, db: int, deliver: Deliver, *, blocking: bool = False, past: RangeView | None = None
    ) -> None:
        limits = self._config.limits
        try:
            page = self._scanner.scan(
                request,
                max_items=limits.scan_page_items,
                max_bytes=min(limits.scan_page_bytes, limits.client_frame_bytes),
                blocking=blocking,
                db=db,
                past=past,
            )
        except WouldBlock as error:
            wanted = error.args[0]
            blocking, past = (False, wanted) if isinstance(wanted, RangeView) else (True, past)
            self._ranges.fetch(
                wanted,
                lambda: self._serve_scan(request, db, deliver, blocking=blocking, past=past),
                lambda status: deliver(status, 0, 0, status_message(status)),
            )
        except CursorExpired as error:
            deliver(Status.CURSOR_EXPIRED, 0, 0, str(error).encode())
        except Compacted as error:
            deliver(Status.COMPACTED, 0, error.revision, b"")
        except FutureRevision as error:
            deliver(Status.FUTURE_REVISION, 0, error.revision, b"")
        else:
            self._deliver_page(request, db, page, deliver)

    def _deliver_page(self, request: ScanRequest, db: int, page: Page, deliver: Deliver) -> None:
        """Deliver a page without the keys of other shards."""
        slots, flags, items, count = self._table.slots, 0, page.items, page.count
        if slots is not None and slots.is_restored:
            deliver(Status.NO_SLOTS, 0, 0, status_message(Status.NO_SLOTS))
            return
        if slots is not None and slots.is_partial:
            slot = slot_of_range(request.start, request.end)
            if slot is not None and not request.cursor and not slots.serves(request.start):
                deliver(Status.MOVED, 0, 0, moved_message(slot))
                return
            if slot is None and page.revision < slots.revision:
                deliver(Status.CURSOR_EXPIRED, 0, 0, b"the shard has split since that revision; restart the scan")
                return
            if slot is None:
                flags, (items, count) = FrameFlag.ONE_SHARD, slots.filter_items(items)
        if count or not page.cursor:
            cursor = tag_cursor(self._config.node_id, page.cursor)
            items = shift_items(items, self._table.leases.offset_ms)
            deliver(Status.OK, flags, 0, encode_scan_page(page.revision, count, cursor, items))
        else:       # only the last page may be empty
            asyncio.get_running_loop().call_soon(self._serve_scan, replace(request, cursor=page.cursor), db, deliver)

    def search(self, db: int, end: bytes, pattern: bytes, key_type: int | None, part_s: float) -> KeySearch:
        """Return a search of this node's current keys before `end`, for a read that `confirm_range` has allowed."""
        table = self._table
        slots = table.slots
        if slots is not None and slots.is_restored:
            raise error_for(Status.NO_SLOTS, status_message(Status.NO_SLOTS).decode())
        return KeySearch(
            lambda start: measure_step(table, self._ranges, *internal_range(db, start, end)),
            pattern,
            key_type,
            slots.serves if slots is not None and slots.is_partial else None,
            part_s,
        )

    def confirm_range(
        self,
        caller: Caller,
        start: bytes,
        end: bytes,
        done: Callable[[Failure | None], None],
        *,
        stale: bool,
        historical: bool,
        db: int = 0,
    ) -> None:
        """Deliver None once the caller may read [start, end) of a database. The errors are those of a read.

        Unless `stale`, this node has then applied all previously acknowledged writes and, unless `historical`, the
        deletion of keys whose TTL had expired.
        """
        ingress, leases = self._ingress, self._table.leases
        began_ms = self._time.expiry_ms
        deadline = self._request_time() + self._config.limits.request_timeout_ms / 1000

        def confirmed() -> None:
            if not caller.may_read(start, end, db):     # permissions may have changed
                done(Failure(Status.PERMISSION_DENIED))
            elif (
                historical or not leases.expiring_key_count or ingress.refuse_writes
                or leases.earliest_ms is None or leases.earliest_ms > began_ms
            ):  # fmt: skip
                done(None)
            elif self._request_time() < deadline:       # the log is about to delete an expired key
                asyncio.get_running_loop().call_later(EXPIRY_POLL_S, confirmed)
            else:
                done(Failure(Status.TIMEOUT))

        if not caller.may_read(start, end, db):
            done(Failure(Status.PERMISSION_DENIED))
        elif stale and not ingress.refuse_reads:
            done(None)
        else:
            self._encoded.after_read_index(confirmed, lambda status, _, __, text: done(Failure(status, text)))
