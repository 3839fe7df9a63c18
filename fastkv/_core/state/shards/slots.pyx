"""The hash slots that a shard serves. An unsharded table has no `Slots`, so each check costs it one comparison."""

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memchr, memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport RECORD_HEADER_BYTES, Status
from fastkv._core.cursor cimport load_u16, load_u32
from fastkv._core.internal_key cimport Key

from binascii import crc_hqx

from fastkv.model.shard_map import ALL_SLOTS

cdef enum:
    ITEM_KEY_AT = 8 + RECORD_HEADER_BYTES       # see `TableView.scan`

cdef uint16_t[256] CRC16 = [crc_hqx(bytes([byte]), 0) for byte in range(256)]


cdef int hash_slot(Key key) noexcept nogil:
    """Return the slot of a user key, like `shard_map.slot_of`."""
    cdef const uint8_t* opening = <const uint8_t*>memchr(key.at, c"{", key.nbytes) if key.nbytes else NULL
    cdef const uint8_t* closing
    cdef uint16_t crc = 0
    cdef Py_ssize_t i
    if opening != NULL:
        closing = <const uint8_t*>memchr(opening, c"}", key.at + key.nbytes - opening)
        if closing != NULL and closing > opening + 1:
            key = Key(opening + 1, closing - opening - 1)
    for i in range(key.nbytes):
        crc = <uint16_t>(crc << 8) ^ CRC16[crc >> 8 ^ key.at[i]]
    return crc % SLOT_COUNT


cpdef bytes moved_message(int slot):
    """Return the body of a response with MOVED. Clients read its second word."""
    return b"slot %d belongs to another shard; nothing was done" % slot


@cython.final
cdef class Slots:
    """One version of the `ShardRecord`. It never changes, so a frozen state can keep it."""

    def __init__(
        self, record, uint64_t version=0, uint64_t revision=0, uint64_t hash_before=0, *, bint is_standby=False,
        bint is_restored=False,
    ):
        self.record, self.version, self.revision, self.hash_before = record, version, revision, hash_before
        self.is_standby, self.is_restored, self.is_released = is_standby, is_restored, record.released != 0
        # A standby must not send the clients of the released slots back.
        served = 0 if is_restored else record.own.slots | (record.released if is_standby else 0)
        cdef bytes bitmap = served.to_bytes(sizeof(self.bitmap), "little")
        memcpy(self.bitmap, <const char*>bitmap, sizeof(self.bitmap))
        self.is_partial = served != ALL_SLOTS

    def serves(self, bytes key not None):
        """Return whether a user key is in one of the slots."""
        return self.has(hash_slot(Key(key, len(key))))

    def status(self, int slot):
        """Return the Status for a request on a slot, or on MANY_SLOTS. A request on NO_SLOT is always served."""
        if not MANY_SLOTS <= slot < SLOT_COUNT:
            raise ValueError(f"invalid hash slot {slot}")
        return Status.OK if slot == NO_SLOT else self.status_of(slot)

    def filter_items(self, bytes items not None):
        """Return those items of `TableView.scan` that are served, and their number."""
        cdef WriteBuffer out = WriteBuffer()
        cdef const uint8_t* at = items
        cdef Py_ssize_t nbytes, count = 0
        while at < <const uint8_t*>items + len(items):
            nbytes = <Py_ssize_t>ITEM_KEY_AT + load_u16(at) + load_u32(at + 4)
            if self.has(hash_slot(Key(at + ITEM_KEY_AT, load_u16(at)))):
                out.put(at, nbytes)
                count += 1
            at += nbytes
        return out.take(), count
