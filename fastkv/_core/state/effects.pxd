# The layout of ENTRY_EFFECTS. See effects.pyx.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor
from fastkv._core.internal_key cimport Key
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.memory.memtable cimport Slot
from fastkv._core.state.string_editor cimport StringEditor


cdef enum:
    EFFECTS_HEADER_BYTES = 20
    EFFECT_HEADER_BYTES = 12


cpdef enum EffectKind:
    EFFECT_WRITE = 1
    EFFECT_DELETE = 2
    EFFECT_EXPIRE = 3               # a deletion because the key's TTL or lease has expired
    EFFECT_EVENT = 4                # only a keyspace notification; with a private key, a footprint
    EFFECT_PUBLISH = 5              # a pub/sub message; the key is the channel


cdef enum:
    ENDS_REVISION = 0x01            # the last effect of a command, transaction or script that changed keys
    HAS_LEASE = 0x02
    IS_PATCH = 0x04                 # the data is a patch of the current value


# A decoded effect.
cdef struct Effect:
    Key key                         # an internal key
    const uint8_t* data
    Py_ssize_t data_len
    uint64_t lease                  # the record's lease field
    uint8_t kind
    uint8_t flags
    uint8_t key_type
    uint8_t event                   # the `KeyEvent` that keyspace notifications report, or 0 for none


cdef inline uint64_t at_least(uint64_t revision) noexcept nogil:
    """Return the revision field of an entry that was computed while others were in flight."""
    return revision | <uint64_t>1 << 63


cdef class EffectsReader:
    cdef public bint collecting     # whether to fill the next two lists; their owner must empty them
    cdef public list outcomes       # the outcomes of each applied entry, as bytes
    cdef public list messages       # (channel, message, whether it is sharded, log index) of each EFFECT_PUBLISH
    cdef public list footprints     # (revision, data) of each footprint; None unless a client tracks keys
    cdef StringEditor editor
    cdef WriteBuffer patched
    cdef WriteBuffer slots          # for each effect on a record: its slot in the active memtable, MISSING or NULL

    # Apply the body of an ENTRY_EFFECTS, and return a Status. Raises WouldBlock before it changes anything.
    cdef int apply(
        self, Keyspace keys, const uint8_t* body, Py_ssize_t nbytes, uint64_t index, uint64_t* expired_count,
    ) except -1
    cdef int apply_effect(self, Keyspace keys, const Effect* effect, Slot* slot) except -1


# Decode the next effect. Return False if it is invalid.
cdef bint read_effect(Cursor* cursor, Effect* out) noexcept nogil
# Queue the cold records that the body of an ENTRY_EFFECTS changes.
cdef int queue_effect_reads(Keyspace keys, const uint8_t* body, Py_ssize_t nbytes) except -1
# Append an effect without its data. The caller appends the data, and then calls `end_effect` with the returned offset.
cdef Py_ssize_t begin_effect(WriteBuffer out, const Effect* effect) except -1
cdef void end_effect(WriteBuffer out, Py_ssize_t offset) noexcept
cdef int write_footprint(WriteBuffer out, bytes data) except -1


# Return whether an entry changes so few records that it need not pause between them.
cdef bint has_few_effects(const uint8_t* body, Py_ssize_t nbytes) noexcept
