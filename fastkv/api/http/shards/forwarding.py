"""Sends a request to the shard that has its key or that it names, and relays the response. See docs/adr/0112.

The other shard runs the ordinary handler (`api/binary/http_requests.py`), and never forwards the request again. If the
slot has moved on, or a stream is interrupted, this node sends the request again from the stream's position.
"""

import asyncio
import math
import time
from collections.abc import Callable
from functools import partial

from fastkv.api.http.connection.auth import challenge_for
from fastkv.api.http.connection.protocol import OUTPUT_HIGH_BYTES
from fastkv.api.http.keys.long_poll import MAX_WAIT_S
from fastkv.api.http.keys.watch import end_watch, interrupt_watch
from fastkv.api.http.params import Params, excerpt, wants_redirect
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import RETRY_AFTER, HttpError, error_from_exception, set_bytes
from fastkv.api.http.shards.cross_shard import identity_of
from fastkv.api.http.shards.redirect import redirect
from fastkv.api.memory_costs import TASK_BYTES
from fastkv.errors import (
    FastKVError,
    Moved,
    NotDone,
    OutcomeUnknown,
    TooLarge,
    Unauthenticated,
    WatchEnded,
)
from fastkv.service.cross_shard.access import RemoteAccess
from fastkv.service.cross_shard.identity import Identity
from fastkv.wire.http import HttpPart, HttpRequest, Next
from fastkv.wire.shards import moved_slot

RETRY_S = 0.1
MAX_SHARD_NAME_CHARS = 255
SLOW_OPS = frozenset({"scan", "delete_prefix"})
"""A scan may first wait for a frozen node that has its view, and a deletion may proceed key by key."""
FORWARDED_HEADERS = (
    b"accept", b"content-encoding", b"content-type", b"idempotency-key", b"if-match", b"if-none-match",
    b"last-event-id", b"traceparent", b"tracestate",
)  # fmt: skip
"""The others concern the client's connection, or this node has checked them."""


def reroute(context: Context, request: Request, moved: HttpError) -> None:
    """Forward a request that this shard has refused with MOVED, or redirect it if the client prefers that."""
    slot = moved_slot(moved.message)
    if slot is not None and not wants_redirect(request.headers):
        Forwarding(context, request, partial(context.service.cross_shard.owner_of, slot), moved).start()
    elif request.streaming:
        end_watch(request, moved)
    else:
        redirect(context.service, request, moved)


def forward_if_named(context: Context, request: Request, params: Params) -> bool:
    """Forward a request whose parameter `shard` names another shard, and return whether that is the case."""
    service = context.service
    name = excerpt(params.text("shard"), MAX_SHARD_NAME_CHARS)
    if not name or name == service.local_shard.name:
        return False
    if request.is_forwarded or not service.cross_shard.knows(name):
        raise HttpError(404, "NOT_FOUND", f"shard {name!r} not found; GET /cluster/overview lists the shards")
    request.shard = name
    Forwarding(context, request, partial(service.cross_shard.named, name), None).start()
    return True


class Forwarding:
    """One forwarded request.

    It is sent only while all earlier responses are complete and the client is reading. So pipelined writes keep their
    order, and a connection holds one forwarded response at a time.
    """

    def __init__(
        self, context: Context, request: Request, find: Callable[[Identity], RemoteAccess], moved: HttpError | None
    ) -> None:
        self._service = context.service
        self._request = request
        self._find_shard = find
        self._moved = moved and moved.with_traceback(None)      # the frames refer to the request
        """This shard's refusal, or None if the request names its shard."""
        self._patience_s = context.limits.request_timeout_ms / 1000
        self._unsent_limit_bytes = OUTPUT_HIGH_BYTES + context.limits.watch_bytes
        self._task: asyncio.Task[None] | None = None
        self._shard = ""
        """The shard of the last attempt."""
        self._part_count = 0
        self._may_wait = True
        """Whether a long poll may still wait for a change."""

    @property
    def memory_bytes(self) -> int:
        """The memory of its task and of the frame, which has a copy of the request."""
        request = self._request
        return TASK_BYTES + len(request.path) + len(request.query) + len(request.body)

    def start(self) -> None:
        """Take over the request from its handler."""
        request = self._request
        request.long_lived = self
        request.is_relayed = True
        request.is_barrier = True
        request.has_waited = request.has_waited or self._is_long_lived
        self._continue_when_ready()

    def finish_now(self) -> None:
        """End a watch or a long poll, because the connection is closing."""
        if self._request.op == "watch":
            self.cancel()
            interrupt_watch(self._request)
        elif self._request.op == "wait" and self._may_wait:
            self._may_wait = False
            if self._task is not None:
                self.cancel()
                self._spawn()

    def cancel(self) -> None:
        """End the request on the other shard too. A write that was already sent may still be applied."""
        if self._task is not None:
            self._task.cancel()
            self._task = None

    @property
    def _is_long_lived(self) -> bool:
        return self._request.op in ("watch", "wait")

    # -- sending -------------------------------------------------------------------------------------------------------

    def _continue_when_ready(self) -> None:
        self._task = None
        self._request.send(b"", then=self._spawn)

    def _spawn(self) -> None:
        if not self._request.finished:
            self._task = self._service.peers.spawn(self._run())

    async def _run(self) -> None:
        try:
            await self._send_until_answered()
        except FastKVError as error:
            self._give_up(error)
        except Exception:
            self._request.fail_internal()
        else:
            self._task = None
            if not self._request.finished:
                self._continue_when_ready()

    async def _send_until_answered(self) -> None:
        """Send the request again while that is safe, until it has made no progress for a request timeout."""
        clock = asyncio.get_running_loop().time
        deadline = math.inf
        while True:
            part_count = self._part_count
            try:
                await self._send()
                return
            except (Moved, WatchEnded):
                if self._part_count > part_count:
                    deadline = math.inf
                deadline = min(deadline, clock() + self._patience_s)
                if clock() >= deadline:
                    raise
            await self._service.topology.wait_for_news(RETRY_S)

    async def _send(self) -> None:
        request = self._request
        owner = self._find_shard(identity_of(request))
        self._shard = owner.name
        waited_s = time.perf_counter() - request.started if self._may_wait else MAX_WAIT_S
        forwarded = HttpRequest(
            method=request.method,
            path=request.path,
            query=request.query,
            headers={name: request.headers[name] for name in FORWARDED_HEADERS if name in request.headers},
            body=b"" if request.is_safe else request.body,
            position=request.position,
            waited_ms=int(1000 * min(waited_s, MAX_WAIT_S)),
        )
        if self._is_long_lived:
            await owner.follow_http(forwarded, self._relay)
        else:
            part = await owner.send_http(forwarded, writes=not request.is_safe, may_be_slow=request.op in SLOW_OPS)
            self._relay(part)

    # -- responding ----------------------------------------------------------------------------------------------------

    def _relay(self, part: HttpPart) -> bool:
        """Pass a part to the client, and return whether to await another."""
        request = self._request
        if self._is_long_lived and request.caller.revoked:      # the other shard does not know when a login expires
            raise Unauthenticated("the user, the token or the login is no longer valid")
        if request.streaming and request.unsent_bytes > self._unsent_limit_bytes:
            return False        # this part is read again once the client has caught up
        self._part_count += 1
        if part.error:
            self._fail(HttpError.decode(part.error))
        elif part.position:
            self._relay_stream(part)
        elif part.next is Next.NOTHING:
            request.relay(part.head, part.body, part.code.decode())
        return part.next is Next.PART

    def _relay_stream(self, part: HttpPart) -> None:
        request = self._request
        request.position = part.position
        if not request.streaming:
            request.relay_stream(part.head)
        if part.next is Next.NOTHING:
            request.end_stream(part.body)
        else:
            request.send(part.body)

    def _give_up(self, error: FastKVError) -> None:
        """Respond to a request that got no response of the other shard's handler."""
        self._task = None
        request = self._request
        if self._moved and self._needs_direct_connection(error) and not request.streaming:
            redirect(self._service, request, self._moved)
            return
        failure = error_from_exception(error)
        if isinstance(error, Moved):
            failure = HttpError(503, error.code, (self._moved or failure).message, headers=RETRY_AFTER)
        elif isinstance(error, Unauthenticated):
            failure.headers = challenge_for(request)
        elif isinstance(error, NotDone | OutcomeUnknown):
            failure.message = f"shard {self._shard}: {failure.message}"
        if request.key and not request.is_safe:
            set_bytes(failure.fields, "key", request.key)
        self._fail(failure)

    def _needs_direct_connection(self, error: FastKVError) -> bool:
        """Return whether the other shard has refused what it would accept from the client itself."""
        if isinstance(error, Unauthenticated):      # it does not trust this node to name a certificate's user
            return b"authorization" not in self._request.headers and not self._request.caller.revoked
        return isinstance(error, TooLarge)

    def _fail(self, error: HttpError) -> None:
        request = self._request
        if not request.streaming:
            request.respond_error(error)
        elif request.op != "watch":
            request.abort_stream(error)
        elif error.status == 429 or error.status >= 500:
            interrupt_watch(request)
        else:
            end_watch(request, error)
