"""Requests that are sent together, and their responses: the pure-Python version of `_core/client/batch.pyx`."""

import struct
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from fastkv.codec.codes import MAX_KEY_BYTES, FrameFlag, Opcode, Status
from fastkv.codec.commands import OPERATIONS, encode_command
from fastkv.codec.frames import Frame, FrameReader, encode_frame
from fastkv.codec.items import ItemFactory
from fastkv.codec.record import RECORD_HEADER

if TYPE_CHECKING:
    from asyncio import Future

_REVISION_BYTES = 8
_GET = struct.Struct("<BxH")
_KINDS = {operation.opcode: operation.kind for operation in OPERATIONS}


class Batch:
    """Requests of one opcode with consecutive ids, and the outcome of each."""

    def __init__(
        self,
        opcode: int,
        bodies: list[bytes],
        futures: list[Future[Any]] | None,
        keys: Sequence[bytes] = (),
        factory: ItemFactory[Any] | None = None,
    ) -> None:
        self.opcode = opcode
        self.outstanding = len(bodies)
        """The number of requests without a response."""
        self.max_body_bytes = max(map(len, bodies), default=0)
        self.succeeded = 0
        """The number of successful writes."""
        self.created = 0
        self.revision = 0
        """The highest revision of these writes."""
        self.flags = 0
        """The union of the flags of all responses."""
        self.results: list[Any] = [None] * len(bodies)
        """For each request: None until its response, then the item read, True for a write, or (status, flags, body)."""
        self._bodies = bodies
        self._futures = futures
        self._keys = keys
        self._factory = factory
        self._first_id = 0
        self._db = 0

    def __len__(self) -> int:
        return len(self.results)

    @property
    def frames(self) -> bytes:
        """The encoded requests; valid after `assign_ids`."""
        numbered = enumerate(self._bodies, self._first_id)
        return b"".join([encode_frame(self.opcode, 0, self._db, request_id, body) for request_id, body in numbered])

    def assign_ids(self, first_id: int, db: int = 0) -> None:
        """Assign consecutive request ids from `first_id`, and the database. Call once, before sending."""
        assert not self._first_id, "a batch can be sent only once"
        self._first_id, self._db = first_id, db

    def covers(self, request_id: int) -> bool:
        """Return whether the id belongs to one of the requests."""
        return 0 <= request_id - self._first_id < len(self.results)

    def record_response(self, frame: Frame) -> bool:
        """Record a response. Returns False if the frame is not a response to this batch."""
        opcode, flags, status, request_id, body = frame
        if not self.covers(request_id) or opcode != self.opcode or not flags & FrameFlag.RESPONSE:
            return False
        index = request_id - self._first_id
        if self.results[index] is not None:
            return True
        self.flags |= flags
        self.outstanding -= 1
        if self._factory is None and status == Status.OK and len(body) == _REVISION_BYTES:
            revision = int.from_bytes(body, "little")
            self.succeeded += 1
            self.created += bool(flags & FrameFlag.CREATED)
            self.revision = max(self.revision, revision)
            self._resolve(index, True, revision)
        elif (item := self._item(index, flags, status, body)) is not None:
            self._resolve(index, item, item)
        else:
            self.results[index] = (status, flags, body)
        return True

    def _item(self, index: int, flags: int, status: int, body: bytes) -> object:
        """Decode an ordinary response to a read. Returns None for any other response."""
        if self._factory is None or flags & FrameFlag.STALE:
            return None
        if status == Status.KEY_NOT_FOUND:
            return self._factory.make(self._keys[index], None, 0, 0, 0, 0)
        if status == Status.OK and len(body) >= RECORD_HEADER.size:
            return self._factory.from_record(self._keys[index], body)
        return None

    def _resolve(self, index: int, stored: object, result: object) -> None:
        self.results[index] = stored
        if self._futures is not None and not self._futures[index].done():
            self._futures[index].set_result(result)


def encode_writes(
    opcode: int,
    pairs: list[tuple[bytes, bytes]],
    session: tuple[int, int] | None = None,
    lease: int | None = None,
    futures: list[Future[Any]] | None = None,
) -> Batch:
    """Build a batch with a write for each (key, argument). Raises ValueError for an invalid key or argument.

    `session` is the client id and the sequence of the first write. Each future in `futures` receives the revision of
    its write if the write succeeds.
    """
    kind = _KINDS.get(opcode, -1)
    bodies = [
        encode_command(kind, key, argument, lease=lease, session=session and (session[0], session[1] + index))
        for index, (key, argument) in enumerate(pairs)
    ]
    return Batch(opcode, bodies, futures)


def encode_reads(
    keys: list[bytes], consistency: int, factory: ItemFactory[Any], futures: list[Future[Any]] | None = None
) -> Batch:
    """Build a batch of GETs. Each future in `futures` receives its item. Raises ValueError for an invalid key."""
    for key in keys:
        if not 0 < len(key) <= MAX_KEY_BYTES:
            raise ValueError(f"key length must be 1 to {MAX_KEY_BYTES} bytes, got {len(key)}")
    return Batch(Opcode.GET, [_GET.pack(consistency, len(key)) + key for key in keys], futures, keys, factory)


def dispatch_responses(reader: FrameReader, batches: list[Batch]) -> list[Frame]:
    """Pass each batch its responses, and return the other frames. Raises FrameTooLarge."""
    return [frame for frame in reader.each_frame() if not any(batch.record_response(frame) for batch in batches)]
