"""The peer frames that carry Redis commands to the leader, and their outcomes back.

`_core/redis/encoding/requests.pyx` defines the encoding of requests and outcomes.
"""

import struct

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.redis.encoding.requests import Unexecuted, count_requests, decode_list, encode_list

EXECUTE_HEADER = struct.Struct("<QQQII?")
OUTCOME_HEADER = struct.Struct("<QQIII")
REFUSAL_BODY = struct.Struct("<QI")
CANCELLED_CODE = 30
"""Stands for `Unexecuted.CANCELLED` in a refusal. In other frames, this code is TIMEOUT."""


class Execute:
    """A batch of requests for the leader of `term`. Receiving it twice has no further effect, except for `cancel`."""

    def __init__(
        self, origin: int, batch_id: int, term: int, floor: int, skip: int, stamp: int, cancel: bool, requests: bytes
    ) -> None:
        self.origin = origin
        """A random number that identifies the sending process."""
        self.batch_id, self.term = batch_id, term
        self.floor = floor
        """The leader must not start a batch of this origin with a lower ID."""
        self.skip = skip
        """The number of leading requests that have already been executed."""
        self.stamp = stamp
        self.cancel = cancel
        """Whether a blocking command must stop waiting."""
        self.requests = requests
        self.scripts: list[bytes] = []
        """The sources of the scripts that the requests name, unless the leader is known to have them."""


def encode_execute(message: Execute) -> bytes:
    """Encode an EXECUTE frame."""
    scripts = encode_list(message.scripts) if message.scripts else b""
    header = EXECUTE_HEADER.pack(
        message.origin, message.term, message.floor, message.skip, len(scripts), message.cancel
    )
    body = b"".join((header, scripts, message.requests))
    return encode_frame(Opcode.EXECUTE, 0, message.stamp, message.batch_id, body)


def decode_execute(batch_id: int, stamp: int, body: bytes) -> Execute:
    """Decode an EXECUTE frame. Raises ValueError if it is invalid."""
    if len(body) < EXECUTE_HEADER.size:
        raise ValueError(f"invalid EXECUTE body of {len(body)} bytes: truncated header")
    origin, term, floor, skip, scripts_bytes, cancel = EXECUTE_HEADER.unpack_from(body)
    start = EXECUTE_HEADER.size + scripts_bytes
    message = Execute(origin, batch_id, term, floor, skip, stamp, cancel, body[start:])
    if skip >= count_requests(message.requests):
        raise ValueError(f"invalid EXECUTE body: it has no request after the first {skip}")
    if scripts_bytes:
        message.scripts = decode_list(body[EXECUTE_HEADER.size : start])
    return message


def encode_outcome(origin: int, batch_id: int, first: int, count: int, payload: bytes) -> bytes:
    """Encode an EXECUTE_REPLY frame with one outcome."""
    header = OUTCOME_HEADER.pack(origin, batch_id, first, count, len(payload))
    return encode_frame(Opcode.EXECUTE_REPLY, 0, Status.OK, batch_id, header + payload)


def encode_refusal(origin: int, batch_id: int, executed: int, status: int) -> bytes:
    """Encode an EXECUTE_REPLY frame for a batch of which only the first `executed` requests can take effect."""
    code = CANCELLED_CODE if status == Unexecuted.CANCELLED else status
    return encode_frame(Opcode.EXECUTE_REPLY, 0, code, batch_id, REFUSAL_BODY.pack(origin, executed))


def decode_refusal(code: int, body: bytes) -> tuple[int, int, int]:
    """Return the origin, `executed` and the status of a refusal. Raises ValueError if it is invalid."""
    if len(body) != REFUSAL_BODY.size:
        raise ValueError(f"invalid EXECUTE_REPLY body: a refusal of {len(body)} bytes")
    origin, executed = REFUSAL_BODY.unpack(body)
    return origin, executed, int(Unexecuted.CANCELLED) if code == CANCELLED_CODE else code
