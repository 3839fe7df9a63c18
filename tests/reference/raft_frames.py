"""The layout of `fastkv._core.log.raft_frames`, for tests that read frames without it."""

import struct

RAFT_BODY = struct.Struct("<BBHIQQQQQQQQ")
REJECT = 0x01
