"""Executes requests on this node without committing them; see `service/upgrade/optimistic_commands.py`."""

from libc.stdint cimport uint64_t

from fastkv._core.codes cimport Status
from fastkv._core.internal_key cimport key_bytes
from fastkv._core.redis.changes cimport Change, DELETED, data_of, key_of
from fastkv._core.redis.engine cimport Engine, Position, start_position
from fastkv._core.redis.requests cimport REPLY_HEADER_BYTES
from fastkv._core.redis.workspace cimport DELETE_EXPIRED, Workspace


cdef class Attempt:
    """The result of a batch of one request, which has waited `fetches` times for the disk.

    The constructor executes it, and may raise WouldBlock. All keys are internal keys.
    """

    cdef readonly uint64_t revision     # of the state that it has read
    cdef readonly bytes replies
    cdef readonly dict read_revisions   # 0 for a missing key
    cdef readonly dict changes          # (value, lease field), or None for a deletion
    cdef readonly bytes unsupported     # the error, without its code, if the request needs a newer version

    def __init__(self, Engine engine not None, bytes requests not None, uint64_t now_ms, int fetches):
        cdef Workspace workspace = engine.workspace
        cdef Position position
        cdef Change* change
        start_position(&position, requests, len(requests))
        workspace.reset(now_ms, DELETE_EXPIRED)
        self.revision = workspace.table.revision
        workspace.read_revisions = self.read_revisions = {}
        engine.context.has_collections = False
        engine.reply.clear()
        try:
            position.fetches = fetches
            engine.execute(&position)
            self.replies, self.changes = bytes(engine.reply), {}
            if engine.reply.data[4] == Status.UNSUPPORTED:
                self.unsupported = self.replies[REPLY_HEADER_BYTES:].removeprefix(b"-ERR ").rstrip()
            for change in workspace.changes.of_entry()[:workspace.changes.entry_count()]:
                self.changes[key_bytes(key_of(change))] = (
                    None if change.kind == DELETED else (key_bytes(data_of(change)), change.lease))
        finally:
            workspace.read_revisions = None
            workspace.reset(now_ms, DELETE_EXPIRED)
            engine.reply.clear()
