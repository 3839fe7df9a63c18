"""Encodes and decodes the PUBLISH frames that report a gap instead of carrying a message (README.md)."""

import struct
from typing import NamedTuple

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import encode_frame

GAP_REPORT = 2
"""The `code` of such a frame."""
_HEADER = struct.Struct("<QQQQH")


class GapReport(NamedTuple):
    """What the subscribers of node `target` have missed from node `origin`. The times are on the origin's clock."""

    now_ns: int
    missed_ns: int
    """When the origin last dropped a message for the target, or left it out of a count; 0 if never."""
    published_ns: int
    """When it last published a message; 0 if never."""
    sent: int
    """How many messages it has queued for the target since it started."""
    origin: str
    target: str


def encode_gap_report(report: GapReport) -> bytes:
    """Encode a frame."""
    origin = report.origin.encode()
    header = _HEADER.pack(report.now_ns, report.missed_ns, report.published_ns, report.sent, len(origin))
    return encode_frame(Opcode.PUBLISH, 0, GAP_REPORT, 0, header + origin + report.target.encode())


def decode_gap_report(body: bytes) -> GapReport:
    """Decode a frame's body. Raise ValueError if it is invalid."""
    if len(body) <= _HEADER.size:
        raise ValueError(f"invalid gap report of {len(body)} bytes: truncated header")
    now_ns, missed_ns, published_ns, sent, origin_bytes = _HEADER.unpack_from(body)
    names = body[_HEADER.size :]
    if not 0 < origin_bytes < len(names):
        raise ValueError(f"invalid gap report of {len(body)} bytes: it must name two nodes")
    origin = names[:origin_bytes].decode()
    target = names[origin_bytes:].decode()
    return GapReport(now_ns, missed_ns, published_ns, sent, origin, target)
