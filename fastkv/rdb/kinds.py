"""The first byte of a record. `values.DECODERS` has those of the other collections."""

STRING, MODULE_VALUE = 0, 7
VALKEY_EXPIRING_HASH = 22
"""The first kind that is only Valkey's. The later kinds of values are only Redis'."""
EXPIRING_HASH, PACKED_EXPIRING_HASH = 24, 25
SLOT_INFO, LIBRARY, MODULE_AUX, AUX = 244, 245, 247, 250
DEADLINE_MS, DEADLINE_S, DATABASE, END = 252, 253, 254, 255
