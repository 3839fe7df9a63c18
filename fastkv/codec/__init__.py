"""Encoding and decoding for the client: compiled if the extension modules are installed, pure Python otherwise.

The choice is made once, at import. The names below are the implementation's own objects, so they add no cost to a call.
`FASTKV_NO_EXTENSIONS=1` selects pure Python. An extension that is installed but fails to load raises ImportError. The
modules of this package, except `record`, are the pure-Python implementation; `tests/client/test_codec.py` compares it
with the compiled one.
"""

import os
from typing import TYPE_CHECKING

from fastkv.support.extensions import DISABLING_VARIABLE, INSTALLED

COMPILED = INSTALLED and os.environ.get(DISABLING_VARIABLE) != "1"
"""Whether this process uses the compiled codec."""

if TYPE_CHECKING or COMPILED:
    from fastkv._core.client.batch import Batch, dispatch_responses, encode_reads, encode_writes
    from fastkv._core.client.encode_pairs import encode_pairs
    from fastkv._core.client.escape import escape, escape_bytes, format_page
    from fastkv._core.client.items import ItemFactory
    from fastkv._core.codes import (
        FRAME_HEADER_BYTES,
        MAX_KEY_BYTES,
        MAX_KEYS_PER_ENTRY,
        MAX_STEPS,
        OPEN_SESSION,
        PRIVATE_DB,
        RESULT_BYTES,
        SESSION_ENTRY_BYTES,
        SESSION_WINDOW,
        TXN_ETCD_RULES,
        TXN_WIDE,
        CommandFlag,
        CompareTarget,
        Consistency,
        FrameFlag,
        Kind,
        LeaseOp,
        Opcode,
        Relation,
        ScanFlag,
        Status,
    )  # fmt: skip
    from fastkv._core.frontend.frames import FrameReader, FrameTooLarge, encode_frame
    from fastkv._core.log.command import encode_command, prefix_end
    from fastkv._core.operations import OPERATIONS
    from fastkv._core.state.changes.history import Cause
else:
    from fastkv.codec.batch import Batch, dispatch_responses, encode_reads, encode_writes
    from fastkv.codec.codes import (
        FRAME_HEADER_BYTES,
        MAX_KEY_BYTES,
        MAX_KEYS_PER_ENTRY,
        MAX_STEPS,
        OPEN_SESSION,
        PRIVATE_DB,
        RESULT_BYTES,
        SESSION_ENTRY_BYTES,
        SESSION_WINDOW,
        TXN_ETCD_RULES,
        TXN_WIDE,
        Cause,
        CommandFlag,
        CompareTarget,
        Consistency,
        FrameFlag,
        Kind,
        LeaseOp,
        Opcode,
        Relation,
        ScanFlag,
        Status,
    )  # fmt: skip
    from fastkv.codec.commands import OPERATIONS, encode_command, encode_pairs, prefix_end
    from fastkv.codec.escaping import escape, escape_bytes, format_page
    from fastkv.codec.frames import FrameReader, FrameTooLarge, encode_frame
    from fastkv.codec.items import ItemFactory

__all__ = [
    "COMPILED", "FRAME_HEADER_BYTES",
    "MAX_KEYS_PER_ENTRY", "MAX_KEY_BYTES", "MAX_STEPS", "OPEN_SESSION", "OPERATIONS",
    "PRIVATE_DB", "RESULT_BYTES", "SESSION_ENTRY_BYTES", "SESSION_WINDOW", "TXN_ETCD_RULES", "TXN_WIDE", "Batch",
    "Cause", "CommandFlag", "CompareTarget", "Consistency", "FrameFlag", "FrameReader", "FrameTooLarge", "ItemFactory",
    "Kind", "LeaseOp", "Opcode", "Relation", "ScanFlag", "Status", "dispatch_responses", "encode_command",
    "encode_frame", "encode_pairs", "encode_reads", "encode_writes", "escape", "escape_bytes", "format_page",
    "prefix_end",
]  # fmt: skip
