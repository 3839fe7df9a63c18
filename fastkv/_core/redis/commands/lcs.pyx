"""The LCS command: the longest common subsequence of two strings, by dynamic programming."""

from libc.stdint cimport int64_t, uint16_t, uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.strings cimport text_of
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.encoding.slices cimport is_option
from fastkv._core.redis.staging.workspace cimport Value

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import TWO_KEYS

cdef enum:
    CELLS_PER_WORK = 32
    STEP_CELLS = 1 << 16


cdef bytes read_string(Context c, Key key):
    cdef Value value = c.get(key)
    if value is not None and value.key_type:
        raise ReplyError(b"ERR The specified keys must contain string values")
    return text_of(value)


cdef list common_runs(Context c, bytes first, bytes second):
    """Return (start in `first`, start in `second`, length) for each run, from last to first. Ties break as in Redis."""
    cdef Py_ssize_t i, j, at, run, width = len(second) + 1
    cdef const uint8_t* a = first
    cdef const uint8_t* b = second
    cdef list runs = []
    if not first or not second:
        return runs
    cdef Py_ssize_t nbytes = (len(first) + 1) * width * sizeof(uint16_t)
    c.workspace.check(Limit.INTERMEDIATE_MEMORY, nbytes)        # at most 2 GiB, so the shorter length fits 16 bits
    cdef bytes table = bytes(nbytes)                            # its pages are only mapped as they are filled
    cdef uint16_t* longest = <uint16_t*><char*>table            # at i * width + j: for first[:i] and second[:j]
    for i in range(1, len(first) + 1):
        for j in range(1, width):
            if j % STEP_CELLS == 1:
                c.workspace.spend(1 + min(width - j, <Py_ssize_t>STEP_CELLS) // CELLS_PER_WORK)
            at = i * width + j
            if a[i - 1] == b[j - 1]:
                longest[at] = longest[at - width - 1] + 1
            else:
                longest[at] = max(longest[at - width], longest[at - 1])
    i, j = len(first), len(second)
    while i and j:
        run = 0
        while i and j and a[i - 1] == b[j - 1]:
            i, j, run = i - 1, j - 1, run + 1
        if run:
            runs.append((i, j, run))
        elif longest[(i - 1) * width + j] > longest[i * width + j - 1]:
            i -= 1
        else:
            j -= 1
    return runs


cdef int write_matches(Context c, list runs, bint with_lengths) except -1:
    cdef int64_t first, second, length, start
    c.reply.array(len(runs))
    for first, second, length in runs:
        c.reply.array(2 + with_lengths)
        for start in (first, second):
            c.reply.array(2)
            c.reply.integer(start)
            c.reply.integer(start + length - 1)
        if with_lengths:
            c.reply.integer(length)
    return 0


cdef int lcs(Context c, Arguments arguments) except -1:
    cdef bytes first = read_string(c, arguments.at(1)), second = read_string(c, arguments.at(2))
    cdef bint only_length = False, indexes = False, with_lengths = False
    cdef int64_t min_length = 0
    cdef Py_ssize_t i = 3
    while i < arguments.count:
        if is_option(arguments.at(i), "len"):
            only_length = True
        elif is_option(arguments.at(i), "idx"):
            indexes = True
        elif is_option(arguments.at(i), "withmatchlen"):
            with_lengths = True
        elif is_option(arguments.at(i), "minmatchlen") and i + 1 < arguments.count:
            i += 1
            min_length = to_integer(arguments.at(i))
        else:
            raise ReplyError(SYNTAX)
        i += 1
    if only_length and indexes:
        raise ReplyError(b"ERR If you want both the length and indexes, please just use IDX.")
    cdef list runs = common_runs(c, first, second)
    cdef bytes common = b"".join([first[start:start + length] for start, _, length in reversed(runs)])
    if not indexes:
        return c.reply.integer(len(common)) if only_length else c.reply.bulk(common)
    c.reply.map(2)
    c.reply.bulk(b"matches")
    write_matches(c, [run for run in runs if run[2] >= min_length], with_lengths)
    c.reply.bulk(b"len")
    return c.reply.integer(len(common))


cdef CommandGroup commands = CommandGroup("string")
commands.add(
    lcs, -3, 0, Spec(TWO_KEYS, "RO access", flags=""),
    "LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN].")
