"""Executes requests on this node without committing them; see `service/optimistic_commands.py`."""

from libc.stdint cimport uint64_t

from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport cursor_left
from fastkv._core.redis.engine cimport Engine, Position, start_position
from fastkv._core.redis.requests cimport REPLY_HEADER_BYTES
from fastkv._core.redis.workspace cimport DELETE_EXPIRED, Value, Workspace

cdef enum:
    # No more requests join an attempt beyond these sizes, so that its transaction stays within the limits.
    MAX_SHARED_WORK = 40_000
    MAX_SHARED_KEYS = 1000
    MAX_SHARED_BYTES = 1 << 20


cdef class Attempt:
    """The result of the first `count` requests of a batch, which has waited `fetches` times for the disk.

    The constructor executes them, and may raise WouldBlock. All keys are internal keys.
    """

    cdef readonly Py_ssize_t count
    cdef readonly uint64_t revision     # of the state that they read
    cdef readonly bytes replies
    cdef readonly dict read_revisions   # 0 for a missing key
    cdef readonly dict changes          # (value, lease field), or None for a deletion
    cdef readonly bytes unsupported     # the error, without its code, if the last request needs a newer version

    def __init__(self, Engine engine not None, bytes requests not None, uint64_t now_ms, int fetches):
        cdef Workspace workspace = engine.workspace
        cdef Position position
        cdef Py_ssize_t start
        cdef Value value
        start_position(&position, requests, len(requests))
        workspace.reset(now_ms, DELETE_EXPIRED)
        self.revision = workspace.table.revision
        workspace.read_revisions = self.read_revisions = {}
        engine.context.has_collections = False
        engine.reply.clear()
        try:
            while cursor_left(&position.cursor) and self.unsupported is None and not is_full(engine):
                start, position.fetches = engine.reply.length, fetches
                engine.execute(&position)
                if engine.reply.data[start + 4] == Status.UNSUPPORTED:
                    self.unsupported = bytes(engine.reply)[start + REPLY_HEADER_BYTES:].removeprefix(b"-ERR ").rstrip()
            self.count, self.replies, self.changes = position.index, bytes(engine.reply), {}
            for key, value in workspace.changes.items():
                self.changes[key] = None if value is None else (value.data, value.lease)
        finally:
            workspace.read_revisions = None
            workspace.reset(now_ms, DELETE_EXPIRED)
            engine.reply.clear()


cdef bint is_full(Engine engine) except -1:
    cdef Workspace workspace = engine.workspace
    return (
        workspace.work >= MAX_SHARED_WORK or len(workspace.read_revisions) + len(workspace.changes) >= MAX_SHARED_KEYS
        or workspace.held_bytes + engine.reply.length >= MAX_SHARED_BYTES)
