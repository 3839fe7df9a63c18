"""The costs that are known to grow too fast, or nearly so, and why. Delete a line when its cause is fixed."""

from bench.growth.cases import Axis

_VALUE = {
    "The key gets a new record, whose whole value is logged, stored, and sent to its watchers.": """
        SET copy {value} => RENAME copy moved-value
        SET copy {value} ; DEL moved-value => RENAMENX copy moved-value
        SET copy {value} ; SELECT 1 ; DEL copy ; SELECT 0 => MOVE copy 1
    """,
    "The history keeps a copy of the previous value. That costs less than it did to write it.": """
        SET copy {value} => SET copy x
        SET copy {value} => DEL copy
        SET copy {value} => UNLINK copy
        SELECT 2 ; SET key {value} => FLUSHDB ; SELECT 0
        etcd KV/Put over a value
        etcd KV/DeleteRange of a value
        native PUT over a value
        native DELETE of a value
    """,
    "The command may copy a value that it does not need.": """
        SET {string} x IFEQ other
        DELEX {string} IFEQ other
        DELIFEQ {string} other
    """,
}
_COLLECTION = {
    "A range at an earlier revision visits all later changes.": """
        etcd KV/Range of a range before many changes
    """,
}

KNOWN = {
    (axis, name.strip()): reason
    for axis, table in ((Axis.VALUE, _VALUE), (Axis.COLLECTION, _COLLECTION))
    for reason, names in table.items()
    for name in names.strip().splitlines()
}
"""The reason for each axis and case."""
