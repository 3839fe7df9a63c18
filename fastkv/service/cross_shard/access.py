"""One shard as a client of this node sees it. The shard checks that client's permissions itself."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from fastkv._core.codes import FrameFlag, Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.errors import (
    FastKVError,
    OutcomeUnknown,
    ProtocolError,
    Unauthenticated,
    Unavailable,
    Unsupported,
    error_for,
)
from fastkv.model.shard_map import Shard
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.requests.key_value import KeyValueService
from fastkv.service.requests.results import Failure, Page, WriteResult, decode_write
from fastkv.service.shards.local import result_of
from fastkv.service.shards.service import ShardService
from fastkv.wire.client import decode_write_result, encode_scan_request
from fastkv.wire.forwarded_commands import BatchResponse, ForwardedBatch, Mode
from fastkv.wire.http import HttpPart, HttpRequest
from fastkv.wire.requests import Delete, DeleteRange, Range, encode_write, scan_request
from fastkv.wire.shards import Ask, Description, Part, encode_part, is_unknown_ask

REDIS_TIMEOUT_S = 3600.0
"""How long a shard that keeps serving may take for its part of a Redis command, such as a flush."""
PROBE_INTERVAL_S = 1.0

IdempotencyKey = tuple[int, int]
_KINDS: dict[int, int] = {Opcode.DELETE: Kind.ENTRY_DELETE, Opcode.DELETE_RANGE: Kind.ENTRY_DELETE_RANGE}


class Frame(NamedTuple):
    """A request of the binary protocol."""

    opcode: int
    body: bytes
    db: int = 0
    writes: bool = False
    is_idempotent: bool = False
    """Whether a write may be sent again after it got no response."""
    may_be_slow: bool = False
    """Whether a working node may need more than a request timeout for it."""
    timeout_s: float = 0
    """If positive, it replaces the request timeout. Unless `may_be_slow`, the caller can then find out the outcome, so
    it gets OutcomeUnknown as soon as the node seems lost.
    """
    is_batch: bool = False
    """Whether it has all requests of this iteration of the event loop, so that it need not wait for others."""


class Forwarder(Protocol):
    """The connections to other shards."""

    async def request(self, identity: Identity, shard: Shard, frame: Frame) -> tuple[int, int, bytes]:
        """Return the status, flags and body of the response. Raise OutcomeUnknown, or another error if not done."""

    async def follow(self, identity: Identity, shard: Shard, body: bytes, on_part: Callable[[bytes], bool]) -> None:
        """Send a forwarded HTTP request as WATCH, and pass each response to `on_part` until that returns False.

        Raise WatchEnded if the request was interrupted, and a node is ready to get it again.
        """


class Access(Protocol):
    """The requests on one shard. They raise FastKVError, which means *not done* unless it is OutcomeUnknown."""

    name: str

    async def describe(self) -> Description:
        """Describe the shard after a read round."""

    async def scan(self, request: Range) -> Page:
        """Read a page of the shard's own keys."""

    async def delete(
        self, request: Delete | DeleteRange, *, if_revision: int | None = None, once: IdempotencyKey | None = None
    ) -> WriteResult:
        """Delete a key or a range, as `KeyValueService.write` does."""


def _error_of(status: int, message: bytes) -> FastKVError:
    return error_for(status, message.decode(errors="replace"))


async def _call[T](begin: Callable[[Callable[[T | Failure], None]], None]) -> T:
    result = await result_of(begin)
    if isinstance(result, Failure):
        raise _error_of(result.status, result.message)
    return result


class LocalAccess:
    """This node's own cluster, which need not be a shard."""

    def __init__(self, kv: KeyValueService, name: str, shards: ShardService, identity: Identity) -> None:
        self.name = name
        self._kv = kv
        self._shards = shards
        self._caller = identity.caller

    async def describe(self) -> Description:
        """See `Access`."""
        await _call(self._kv.confirm)
        return self._shards.describe()

    async def scan(self, request: Range) -> Page:
        """See `Access`."""
        return await _call(partial(self._kv.range, self._caller, request))

    async def delete(
        self, request: Delete | DeleteRange, *, if_revision: int | None = None, once: IdempotencyKey | None = None
    ) -> WriteResult:
        """See `Access`."""
        return await _call(partial(self._kv.write, self._caller, request, if_revision=if_revision, once=once))


class RemoteAccess:
    """Another shard."""

    def __init__(self, forwarder: Forwarder | None, shard: Shard, identity: Identity) -> None:
        self.name = shard.name
        self._forwarder = forwarder
        self._shard = shard
        self._identity = identity

    def _connections(self) -> Forwarder:
        if self._forwarder is None:
            raise Unavailable("this node cannot connect to other shards")
        if self._identity.caller.revoked:       # this node must not vouch for it
            raise Unauthenticated("the user, its password or its token was removed; log in again")
        return self._forwarder

    async def _request(self, frame: Frame) -> tuple[int, int, bytes]:
        status, flags, body = await self._connections().request(self._identity, self._shard, frame)
        if status == Status.INVALID_REQUEST and is_unknown_ask(body.decode(errors="replace")):
            raise Unsupported("its node runs release 0.6, which takes no Redis commands from other shards; upgrade it")
        if status not in (Status.OK, Status.KEY_NOT_FOUND):
            raise _error_of(status, b"" if status == Status.PRECONDITION_FAILED else body)
        return status, flags, body

    async def describe(self) -> Description:
        """See `Access`."""
        _, _, body = await self._request(Frame(Opcode.SHARD, bytes([Ask.CURRENT_DESCRIPTION])))
        try:
            return Description.decode(body)
        except ValueError as error:
            raise ProtocolError(f"invalid description of a shard: {error}") from None

    async def scan(self, request: Range) -> Page:
        """See `Access`."""
        frame = Frame(Opcode.SCAN, encode_scan_request(scan_request(request)), request.db or 0)
        _, _, body = await self._request(frame)
        return Page(body)

    async def delete(
        self, request: Delete | DeleteRange, *, if_revision: int | None = None, once: IdempotencyKey | None = None
    ) -> WriteResult:
        """See `Access`."""
        opcode, key, argument, _ = encode_write(request)
        command = encode_command(_KINDS[opcode], key, argument, compare=if_revision, session=once)
        frame = Frame(opcode, command, request.db or 0, writes=True, is_idempotent=once is not None)
        status, flags, body = await self._request(frame)
        return decode_write(request, status, bool(flags & FrameFlag.CREATED), *decode_write_result(body))

    async def send_commands(self, batch: ForwardedBatch, timeout_s: float) -> BatchResponse:
        """Forward Redis requests."""
        writes = batch.mode is not Mode.READS
        frame = Frame(Opcode.SHARD, batch.encode(), writes=writes, timeout_s=timeout_s, is_batch=True)
        _, _, body = await self._request(frame)
        try:
            return BatchResponse.decode(body)
        except ValueError as error:
            raise OutcomeUnknown(f"invalid response to Redis commands: {error}") from None

    async def run_redis(self, part: Part, words: Sequence[bytes], db: int, *, writes: bool) -> bytes:
        """Execute the shard's part of a Redis command, and return its reply. Wait as long as the shard serves reads."""
        body = bytes([Ask.REDIS_COMMAND]) + encode_part(part, words)
        frame = Frame(Opcode.SHARD, body, db, writes=writes, may_be_slow=True, timeout_s=REDIS_TIMEOUT_S)
        request = asyncio.create_task(self._request(frame))
        try:
            while not (await asyncio.wait([request], timeout=PROBE_INTERVAL_S))[0]:
                await self.describe()
        except FastKVError as error:
            if not request.done():
                raise (OutcomeUnknown(f"it stopped responding: {error}") if writes else error) from None
        finally:
            request.cancel()
        return request.result()[2]

    async def send_http(self, request: HttpRequest, *, writes: bool, may_be_slow: bool) -> HttpPart:
        """Forward an HTTP request, and return its first part."""
        frame = Frame(Opcode.SHARD, request.encode(as_watch=False), writes=writes, may_be_slow=may_be_slow)
        _, _, body = await self._request(frame)
        return HttpPart.decode(body)

    async def follow_http(self, request: HttpRequest, on_part: Callable[[HttpPart], bool]) -> None:
        """Forward a watch or a long poll, as `Forwarder.follow` does."""
        body = request.encode(as_watch=True)
        await self._connections().follow(self._identity, self._shard, body, lambda part: on_part(HttpPart.decode(part)))
