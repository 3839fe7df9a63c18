"""Long polling with `GET /kv/{key}?after=REVISION`: responds when the key changes after that revision, or on timeout.
"""

import asyncio
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv.api.http.params import MAX_REVISION, Params, invalid
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import read_error
from fastkv.api.http.shards.ownership import require_slot
from fastkv.api.memory_costs import watch_bytes
from fastkv.service.requests.results import Events, Failure, GetResult
from fastkv.wire.requests import Get, Watch

WAIT_S = 30.0
MAX_WAIT_S = 600

Respond = Callable[[Request, GetResult | Failure, int], None]
"""Sends the response, given the read and the revision up to which the key was seen unchanged."""


def wait_for_change(context: Context, request: Request, params: Params, respond: Respond) -> None:
    """Wait for a change as specified by `after` and `wait`, then respond with the key's current state."""
    for name in ("consistency", "revision"):
        if params.has(name):
            invalid(f"'{name}' cannot be combined with 'after', which always returns the current value")
    after = params.integer("after", 0, low=0, high=MAX_REVISION)
    wait_s = params.seconds("wait") if params.has("wait") else WAIT_S
    if wait_s > MAX_WAIT_S:
        invalid(f"'wait' must be at most {MAX_WAIT_S} seconds")
    db = params.db(context.limits.databases)
    request.op = "wait"
    require_slot(context, request.key)
    request.long_lived = poll = LongPoll(context, request, db, after, max(0.0, wait_s - request.waited_s), respond)
    poll.start()


class LongPoll:
    """One long-poll request.

    It first starts a watch at the current revision and then reads the key. It therefore needs no history for a key that
    exists, however long ago the key was written. Only for a missing key does it replay the history, to find out whether
    the key existed at `after`.
    """

    def __init__(
        self, context: Context, request: Request, db: int, after: int, wait_s: float, respond: Respond
    ) -> None:
        self._kv = context.service.kv
        self._db = db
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

    @property
    def memory_bytes(self) -> int:
        """The memory of its watch."""
        return watch_bytes(self._request.key, None)

    def start(self) -> None:
        """Start waiting."""
        self._watch(None)

    def _watch(self, after: int | None) -> None:
        request = self._request
        watch = Watch(request.key, after=after, db=self._db)
        cancel_watch = self._kv.watch(request.caller, watch, self._on_notification, lambda: 0)
        if self._done:
            cancel_watch()
        else:
            self._cancel_watch = cancel_watch

    def _on_notification(self, events: Events | Failure) -> None:
        try:
            if not self._done:
                self._handle_notification(events)
        except Exception:
            self._request.fail_internal()

    def _handle_notification(self, events: Events | Failure) -> None:
        if isinstance(events, Failure):
            if events.status in (Status.COMPACTED, Status.WATCH_ENDED):
                self.finish_now()        # the key may have changed
            else:
                self._fail(events)
        elif events.revision < self._after:
            self._fail(Failure(Status.FUTURE_REVISION, revision=events.revision))
        else:
            self._unchanged_until = events.revision
            if events.nbytes:
                self.finish_now()
            elif not self._read_started:
                self._read_started = True
                self._timer = asyncio.get_running_loop().call_later(self._wait_s, self.finish_now)
                self._read(self._on_first_read)

    def _fail(self, failure: Failure) -> None:
        self._stop()
        self._request.fail(read_error(failure))

    def _read(self, finish: Callable[[Request, GetResult | Failure], None]) -> None:
        request = self._request
        self._kv.get(request.caller, Get(request.key, db=self._db), request.callback(finish))

    def _on_first_read(self, request: Request, result: GetResult | Failure) -> None:
        """Handle the read that follows the start of the watch."""
        if self._done:
            return
        if isinstance(result, Failure) or (result.record is not None and result.record.mod_revision > self._after):
            self._finish(request, result)
            return
        request.has_waited = True
        if request.is_forwarded:
            request.send(b"")      # the sender counts this as progress
            if self._done:
                return
        if result.record is None and self._after:       # the history shows whether the key existed at that revision
            self._cancel_watch()
            self._watch(self._after)

    def _finish(self, request: Request, result: GetResult | Failure) -> None:
        self._stop()
        self._respond(request, result, self._unchanged_until)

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
