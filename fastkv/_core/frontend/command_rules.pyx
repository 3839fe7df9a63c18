"""The Redis commands that a user may not run, in the form that each request checks (docs/adr/0198).

`service/access/command_catalog.py` derives them from the rules of the user's roles.
"""

cimport cython
from libc.stdint cimport uint16_t

from fastkv._core.operations cimport Equivalent

cdef dict EQUIVALENTS = {
    Equivalent.AS_SELECT: b"select", Equivalent.AS_FLUSHDB: b"flushdb", Equivalent.AS_GET: b"get",
    Equivalent.AS_SET: b"set", Equivalent.AS_DEL: b"del", Equivalent.AS_INCRBY: b"incrby",
    Equivalent.AS_APPEND: b"append", Equivalent.AS_SCAN: b"scan", Equivalent.AS_EXPIRE: b"expire",
}


@cython.final
cdef class CommandRules:
    """`rows` has the `Command.metric` of each command that the connection can start without its session."""

    def __init__(self, denied, rows):
        cdef uint16_t row
        self.denied = frozenset(denied)
        self.denied_equivalents = sum([flag for flag, name in EQUIVALENTS.items() if name in self.denied])
        for name in {each.partition(b"|")[0] for each in self.denied} & rows.keys():
            row = rows[name]
            if row >= OPCODES:
                raise ValueError(f"invalid row {row} for the command {name!r}")
            self.is_checked[row] = True

    cpdef bytes find_denied(self, bytes name, bytes subcommand=b""):
        """Return the full name of a command if it is denied, or else None. `name` must be in lower case."""
        if name not in self.denied and subcommand:
            name += b"|" + subcommand.lower()
        return name if name in self.denied else None

    cpdef bytes find_denied_equivalent(self, int equivalents):
        """Return the name of a denied command among some `Equivalent` flags, or None."""
        if equivalents & self.denied_equivalents:
            for flag, name in EQUIVALENTS.items():
                if flag & equivalents & self.denied_equivalents:
                    return name
        return None
