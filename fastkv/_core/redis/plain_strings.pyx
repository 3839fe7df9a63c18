"""A shortcut for the commonest case of `GET key` and `SET key value`, which creates no Python object.

It applies only while the workspace has no other changes, and only to a permitted key that is missing or has a live
string. Everything else, including every error, is left to the handlers. A SET goes straight into the entry, and is
added to the workspace's changes only if another kind of request follows in the same entry.
"""

from libc.stdint cimport uint8_t, uint32_t

from fastkv._core.codes cimport MAX_KEY_BYTES, RECORD_HEADER_BYTES, KeyType
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u64, read_span, read_u32
from fastkv._core.frontend.acl cimport Denial
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.operations cimport KeyAccess
from fastkv._core.record cimport record_type
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.events cimport EVENT_SET
from fastkv._core.redis.growth cimport GrowthLimiter
from fastkv._core.redis.workspace cimport Workspace, new_value
from fastkv._core.state.effects cimport EFFECT_WRITE, ENDS_REVISION, Effect, begin_effect, end_effect, read_effect

cdef enum:
    COMMAND_WORK = 8
    BYTES_PER_WORK = 512
    MAX_PLAIN_BYTES = 1024          # longer values gain little, and could meet a limit


cdef inline bint read_argument(Cursor* cursor, Key* argument) noexcept:
    cdef uint32_t nbytes = 0
    if read_u32(cursor, &nbytes) < 0 or read_span(cursor, nbytes, &argument.at) < 0:
        return False
    argument.nbytes = nbytes
    return True


cdef inline bint is_named(Key name, const char* letters) noexcept:
    """Return whether a command has this name of three letters, in any case."""
    return name.nbytes == 3 and (
        name.at[0] | 0x20 == letters[0] and name.at[1] | 0x20 == letters[1] and name.at[2] | 0x20 == letters[2])


cdef bint run_plain(Context c, GrowthLimiter limiter, Cursor* cursor) except -1:
    cdef Cursor rest = cursor[0]
    cdef Key name, key, value
    cdef uint32_t count = 0
    cdef const uint8_t* record = NULL
    cdef Py_ssize_t nbytes = 0, new_bytes, value_limit_bytes = min(<Py_ssize_t>MAX_PLAIN_BYTES, c.value_limit_bytes)
    cdef Denial denial
    cdef bint writes
    if c.workspace.changes or c.workspace.read_revisions is not None or c.db >= c.databases:
        return False
    if read_u32(&rest, &count) < 0 or not read_argument(&rest, &name):
        return False
    writes = count == 3 and is_named(name, "set") and not c.read_only
    if not (writes or count == 2 and is_named(name, "get") and not c.workspace.plain_writes_at):
        return False
    if not read_argument(&rest, &key) or not 0 < key.nbytes <= MAX_KEY_BYTES:
        return False
    if writes and not (read_argument(&rest, &value) and value.nbytes <= value_limit_bytes):
        return False
    if c.grants is not None and not c.grants.allow_key(
            KeyAccess.WRITES if writes else KeyAccess.READS, c.db, key.at, key.nbytes, &denial):
        return False
    new_bytes = key.nbytes
    key = c.workspace.table.internal(c.db, key.at, key.nbytes)
    if not c.workspace.table.lookup(key.at, key.nbytes, &record, &nbytes):
        record = NULL
    elif record_type(record) or load_u64(record + 24) and c.workspace.is_expired(load_u64(record + 24)):
        return False
    if writes:
        new_bytes = RECORD_HEADER_BYTES + value.nbytes + (new_bytes if record == NULL else -nbytes)
        if limiter.is_active() and not limiter.admit_simple(c.db, new_bytes):
            return False
        log_set(c.workspace, key, value)
        c.reply.ok()
    elif record == NULL:
        c.reply.null()
    else:
        c.reply.bulk_span(record + RECORD_HEADER_BYTES, nbytes - RECORD_HEADER_BYTES)
    c.workspace.work += COMMAND_WORK + (nbytes // BYTES_PER_WORK if record != NULL else 0)
    cursor[0] = rest
    return True


cdef int log_set(Workspace workspace, Key key, Key value) except -1:
    cdef Effect effect = Effect(key, NULL, 0, 0, EFFECT_WRITE, ENDS_REVISION, KeyType.TYPE_STRING, EVENT_SET)
    cdef Py_ssize_t offset = begin_effect(workspace.effects, &effect)
    workspace.effects.put(value.at, value.nbytes)
    end_effect(workspace.effects, offset)
    workspace.plain_writes_at = workspace.plain_writes_at or offset
    return 0


cdef int index_plain_writes(Workspace workspace) except -1:
    cdef Py_ssize_t start = workspace.plain_writes_at
    cdef Cursor cursor
    cdef Effect effect
    cursor_init(&cursor, workspace.effects.data + start, workspace.effects.length - start)
    while cursor_left(&cursor) and read_effect(&cursor, &effect):
        workspace.changes[key_bytes(effect.key)] = new_value(
            KeyType.TYPE_STRING, (<const char*>effect.data)[:effect.data_len], 0, False)
    workspace.plain_writes_at = 0
    return 0
