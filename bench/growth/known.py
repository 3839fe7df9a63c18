"""The costs that are known to grow too fast, or nearly so, and why. Delete a line when its cause is fixed."""

from __future__ import annotations

from bench.growth.cases import Axis

_VALUE = {
    "A change of a key's TTL, name or database logs and stores its whole value.": """
        EXPIRE {string} 1000{i} ; PEXPIRE {string} 9000000{i}
        EXPIREAT {string} 9000000000 ; PEXPIREAT {string} 900000000000{i} ; PERSIST {string}
        SET copy {value} => RENAME copy moved-value
        SET copy {value} ; DEL moved-value => RENAMENX copy moved-value
        SET copy {value} ; SELECT 1 ; DEL copy ; SELECT 0 => MOVE copy 1
    """,
    "Every node stores and digests the whole value.": """
        native APPEND_VALUE to a value
    """,
    "The history keeps a copy of the previous value, and the state hash may need its digest.": """
        SET copy {value} => SET copy x
        SET copy {value} => DEL copy
        SET copy {value} => UNLINK copy
        SELECT 2 ; SET key {value} => FLUSHDB ; SELECT 0
        etcd KV/Put over a value
        etcd KV/DeleteRange of a value
        native PUT over a value
        native DELETE of a value
    """,
    "The command copies a value that it does not need.": """
        SETNX {string} x
        SET {string} x NX
        SET {string} x IFEQ other
        MSETNX {string} x
        DELEX {string} IFEQ other
        DELIFEQ {string} other
        OBJECT ENCODING {string} ; OBJECT REFCOUNT {string} ; OBJECT IDLETIME {string}
        MEMORY USAGE {string}
        HSTRLEN {long_field} long
        HSCAN {long_field} 0 NOVALUES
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
