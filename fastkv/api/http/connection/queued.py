"""Passes a request through the node's `WorkQueue`, which all routes do unless they declare otherwise."""

from collections.abc import Callable
from functools import partial

from fastkv.api.http.request import FORWARD_OP, Context, Request
from fastkv.service.requests.work_queue import Job, WorkQueue


def handle_in_turn(handler: Callable[[Context, Request], None], context: Context, request: Request) -> None:
    """Call a handler once the client has taken the earlier responses, and the route has a free slot."""
    request.is_held = True
    request.queued = queued = QueuedRequest(context.service.work, request)
    first_step = partial(handler, context, request)
    if request.is_forwarded:        # the sender has waited for its client
        queued.add_step(first_step)
    else:
        request.send(b"", then=first_step)


class QueuedRequest:
    """The steps of one request. Each has a slot until it has produced the response, or a part of a stream."""

    def __init__(self, queue: WorkQueue, request: Request) -> None:
        self._queue = queue
        self._request = request
        self._job: Job | None = None

    def add_step(self, step: Callable[[], None]) -> None:
        """Call `step` in its turn."""
        request = self._request
        if request.finished:
            return
        # Two shards that forward to each other must not wait for each other's slots.
        kind = f"{FORWARD_OP} {request.op}" if request.is_relayed else request.op
        self._job = Job(kind, partial(request.resume, step))
        self._queue.add(self._job)

    def end_step(self, result_bytes: int) -> None:
        """Free the slot, or leave the queue."""
        if self._job is not None:
            self._queue.remove(self._job, result_bytes)
            self._job = None
