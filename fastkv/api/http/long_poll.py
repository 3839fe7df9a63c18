"""`GET /kv/{key}?after=REVISION`: answers once the key has changed behind that revision, or when its time is over."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from fastkv._core.codes import Consistency, Status
from fastkv.api.http.context import Context
from fastkv.api.http.params import MAX_REVISION, Params, invalid
from fastkv.api.http.request import Finish, Request
from fastkv.api.http.responses import read_error
from fastkv.node.watches import Wanted
from fastkv.service.interface import Deliver
from fastkv.wire.client import decode_record

WAIT_S = 30.0
MAX_WAIT_S = 600


def wait_for_change(context: Context, request: Request, params: Params, answer: Finish) -> None:
    """Wait as the parameters say, and then answer with what there is."""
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
    """One such request.

    It watches from now on, and then looks at the key. So it needs no history for a key that exists, however long ago it
    was written. Only if the key is gone, the changes say whether it was there at `after`.
    """

    def __init__(self, context: Context, request: Request, after: int, wait_s: float, answer: Finish) -> None:
        self._service = context.service
        self._request = request
        self._after = after
        self._wait_s = wait_s
        self._answer = answer
        self._heard = 0
        """The key has not changed behind `after` up to this revision."""
        self._looked = False
        self._over = False
        self._end: Callable[[], None] = lambda: None
        self._timer: asyncio.TimerHandle | None = None

    def begin(self) -> None:
        """Begin to wait."""
        self._watch(None)

    def _watch(self, after: int | None) -> None:
        request = self._request
        end = self._service.watch(request.caller, Wanted(request.key), after, self._tell, lambda: 0)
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
            self.hurry()        # it may have changed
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
        """What the key was when the watch had begun."""
        if self._over:
            return
        if status == Status.KEY_NOT_FOUND:
            if self._after:     # was it there then?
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
        """The wait is over, for whatever reason: answer with what there is."""
        if not self._over:
            self._stop()
            self._read(self._finish)

    def leave(self) -> None:
        """The client is gone."""
        self._stop()

    def _stop(self) -> None:
        self._over = True
        self._end()
        if self._timer is not None:
            self._timer.cancel()
