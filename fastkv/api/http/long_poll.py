"""Long polling with `GET /kv/{key}?after=REVISION`: responds when the key changes after that revision, or on timeout.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from fastkv._core.codes import Consistency, Status
from fastkv.api.http.params import MAX_REVISION, Params, invalid
from fastkv.api.http.request import Context, Request, ResultHandler
from fastkv.api.http.responses import read_error
from fastkv.node.watches import WatchFilter
from fastkv.service.interface import Deliver
from fastkv.wire.client import decode_record

WAIT_S = 30.0
MAX_WAIT_S = 600


def wait_for_change(context: Context, request: Request, params: Params, respond: ResultHandler) -> None:
    """Wait for a change as specified by `after` and `wait`, then respond with the key's current state."""
    for name in ("consistency", "revision"):
        if params.has(name):
            invalid(f"'{name}' cannot be combined with 'after', which always returns the current value")
    after = params.integer("after", 0, low=0, high=MAX_REVISION)
    wait_s = params.seconds("wait") if params.has("wait") else WAIT_S
    if wait_s > MAX_WAIT_S:
        invalid(f"'wait' must be at most {MAX_WAIT_S} seconds")
    request.op = "wait"
    request.long_lived = poll = LongPoll(context, request, after, wait_s, respond)
    poll.start()


class LongPoll:
    """One long-poll request.

    It first starts a watch at the current revision and then reads the key. It therefore needs no history for a key that
    exists, however long ago the key was written. Only for a missing key does it replay the history, to find out whether
    the key existed at `after`.
    """

    def __init__(self, context: Context, request: Request, after: int, wait_s: float, respond: ResultHandler) -> None:
        self._service = context.service
        self._request = request
        self._after = after
        self._wait_s = wait_s
        self._respond = respond
        self._unchanged_until = 0
        """The key has not changed between `after` and this revision."""
        self._read_started = False
        self._done = False
        self._cancel_watch: Callable[[], None] = lambda: None
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start waiting."""
        self._watch(None)

    def _watch(self, after: int | None) -> None:
        request = self._request
        watch_filter = WatchFilter(request.key)
        cancel_watch = self._service.watch(request.caller, watch_filter, after, self._on_notification, lambda: 0)
        if self._done:
            cancel_watch()
        else:
            self._cancel_watch = cancel_watch

    def _on_notification(self, status: int, revision: int, events: bytes) -> None:
        try:
            if not self._done:
                self._handle_notification(status, revision, events)
        except Exception:
            self._request.fail_internal()

    def _handle_notification(self, status: int, revision: int, events: bytes) -> None:
        if status == Status.OK and revision < self._after:
            self._stop()
            self._request.fail(read_error(Status.FUTURE_REVISION, revision, b""))
        elif status == Status.OK:
            self._unchanged_until = revision
            if events:
                self.finish_now()
            elif not self._read_started:
                self._read_started = True
                self._timer = asyncio.get_running_loop().call_later(self._wait_s, self.finish_now)
                self._read(self._on_first_read)
        elif status in (Status.COMPACTED, Status.WATCH_ENDED):
            self.finish_now()        # the key may have changed
        else:
            self._stop()
            self._request.fail(read_error(status, revision, events))

    def _read(self, done: Deliver) -> None:
        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            try:
                done(status, flags, revision, payload)
            except Exception:
                self._request.fail_internal()

        self._service.read(self._request.caller, self._request.key, Consistency.LINEARIZABLE, deliver)

    def _on_first_read(self, status: int, flags: int, revision: int, payload: bytes) -> None:
        """Handle the read that follows the start of the watch."""
        if self._done:
            return
        if status == Status.KEY_NOT_FOUND:
            if self._after:     # the history shows whether the key existed at that revision
                self._cancel_watch()
                self._watch(self._after)
        elif status != Status.OK or decode_record(payload).mod_revision > self._after:
            self._finish(status, flags, revision, payload)

    def _finish(self, status: int, flags: int, revision: int, payload: bytes) -> None:
        self._stop()
        if not self._request.finished:
            self._request.finish = self._respond
            self._request.deliver(status, flags, self._unchanged_until, payload)

    def finish_now(self) -> None:
        """Stop waiting and respond with the key's current state."""
        if not self._done:
            self._stop()
            self._read(self._finish)

    def cancel(self) -> None:
        """Stop waiting because the client has disconnected."""
        self._stop()

    def _stop(self) -> None:
        self._done = True
        self._cancel_watch()
        if self._timer is not None:
            self._timer.cancel()
