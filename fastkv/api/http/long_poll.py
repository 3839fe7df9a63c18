"""Long polling with `GET /kv/{key}?after=REVISION`: responds when the key changes after that revision, or on timeout.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from fastkv._core.codes import Consistency, Status
from fastkv.api.http.params import MAX_REVISION, Params, invalid
from fastkv.api.http.request import Context, Finish, Request
from fastkv.api.http.responses import read_error
from fastkv.node.watches import WatchFilter
from fastkv.service.interface import Deliver
from fastkv.wire.client import decode_record

WAIT_S = 30.0
MAX_WAIT_S = 600


def wait_for_change(context: Context, request: Request, params: Params, answer: Finish) -> None:
    """Wait for a change as specified by `after` and `wait`, then respond with the key's current state."""
    for name in ("consistency", "revision"):
        if params.given(name):
            invalid(f"{name} does not go with after: the answer is what there is once the wait is over")
    after = params.number("after", 0, low=0, high=MAX_REVISION)
    wait_s = params.seconds("wait") if params.given("wait") else WAIT_S
    if wait_s > MAX_WAIT_S:
        invalid(f"wait is at most {MAX_WAIT_S} seconds")
    request.op = "wait"
    request.lasting = waiting = Waiting(context, request, after, wait_s, answer)
    waiting.begin()


class Waiting:
    """One long-poll request.

    It first starts a watch at the current revision and then reads the key. It therefore needs no history for a key that
    exists, however long ago the key was written. Only for a missing key does it replay the history, to find out whether
    the key existed at `after`.
    """

    def __init__(self, context: Context, request: Request, after: int, wait_s: float, answer: Finish) -> None:
        self._service = context.service
        self._request = request
        self._after = after
        self._wait_s = wait_s
        self._answer = answer
        self._heard = 0
        """The key has not changed between `after` and this revision."""
        self._looked = False
        self._over = False
        self._end: Callable[[], None] = lambda: None
        self._timer: asyncio.TimerHandle | None = None

    def begin(self) -> None:
        """Start waiting."""
        self._watch(None)

    def _watch(self, after: int | None) -> None:
        request = self._request
        end = self._service.watch(request.caller, WatchFilter(request.key), after, self._tell, lambda: 0)
        if self._over:
            end()
        else:
            self._end = end

    def _tell(self, status: int, revision: int, events: bytes) -> None:
        try:
            if not self._over:
                self._told(status, revision, events)
        except Exception:
            self._request.broken()

    def _told(self, status: int, revision: int, events: bytes) -> None:
        if status == Status.OK and revision < self._after:
            self._stop()
            self._request.fail(read_error(Status.FUTURE_REVISION, revision, b""))
        elif status == Status.OK:
            self._heard = revision
            if events:
                self.hurry()
            elif not self._looked:
                self._looked = True
                self._timer = asyncio.get_running_loop().call_later(self._wait_s, self.hurry)
                self._read(self._look)
        elif status in (Status.COMPACTED, Status.WATCH_ENDED):
            self.hurry()        # the key may have changed
        else:
            self._stop()
            self._request.fail(read_error(status, revision, b""))

    def _read(self, done: Deliver) -> None:
        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            try:
                done(status, flags, revision, payload)
            except Exception:
                self._request.broken()

        self._service.read(self._request.caller, self._request.key, Consistency.LINEARIZABLE, deliver)

    def _look(self, status: int, flags: int, revision: int, payload: bytes) -> None:
        """Handle the read that follows the start of the watch."""
        if self._over:
            return
        if status == Status.KEY_NOT_FOUND:
            if self._after:     # the history shows whether the key existed at that revision
                self._end()
                self._watch(self._after)
        elif status != Status.OK or decode_record(payload).mod_revision > self._after:
            self._finish(status, flags, revision, payload)

    def _finish(self, status: int, flags: int, revision: int, payload: bytes) -> None:
        self._stop()
        if not self._request.finished:
            self._request.finish = self._answer
            self._request.deliver(status, flags, self._heard, payload)

    def hurry(self) -> None:
        """Stop waiting and respond with the key's current state."""
        if not self._over:
            self._stop()
            self._read(self._finish)

    def leave(self) -> None:
        """Stop waiting because the client has disconnected."""
        self._stop()

    def _stop(self) -> None:
        self._over = True
        self._end()
        if self._timer is not None:
            self._timer.cancel()
