"""The engine's commands by name. Each module in `commands/` declares its own when it is imported."""

from cpython.object cimport PyObject
from libc.stdint cimport uint32_t, uint8_t

from fastkv._core.codes cimport Opcode
from fastkv._core.redis.context cimport Command, Handler

cdef enum:
    SLOTS = 1024                    # of the hash table; a power of two
    MAX_NAME_BYTES = 32

COMMANDS = {}
"""Every `Command` by name."""

# These commands are counted with the equivalent requests of the binary protocol.
cdef dict OPCODES = {
    b"get": Opcode.GET, b"set": Opcode.PUT, b"setex": Opcode.PUT, b"psetex": Opcode.PUT, b"del": Opcode.DELETE,
    b"incr": Opcode.INCR, b"decr": Opcode.INCR, b"incrby": Opcode.INCR, b"decrby": Opcode.INCR, b"mset": Opcode.TXN,
    b"ping": Opcode.PING,
}
cdef PyObject* slots[SLOTS]         # borrowed from COMMANDS


cdef inline uint8_t lower(uint8_t letter) noexcept nogil:
    return letter | 0x20 if 0x41 <= letter <= 0x5A else letter


cdef uint32_t slot_of(const uint8_t* name, Py_ssize_t nbytes) noexcept:
    """Return the slot that has this name, or the free one in which it belongs."""
    cdef uint32_t slot = 0
    cdef Py_ssize_t i
    cdef const uint8_t* known
    for i in range(nbytes):
        slot = slot * 33 + lower(name[i])
    while slots[slot % SLOTS] != NULL:
        if len((<Command>slots[slot % SLOTS]).name) == nbytes:
            known, i = (<Command>slots[slot % SLOTS]).name, 0
            while i < nbytes and known[i] == lower(name[i]):
                i += 1
            if i == nbytes:
                break
        slot += 1
    return slot % SLOTS


cdef Command find_command(const uint8_t* name, Py_ssize_t nbytes):
    cdef PyObject* found = slots[slot_of(name, nbytes)] if nbytes <= MAX_NAME_BYTES else NULL
    return None if found == NULL else <Command>found


cdef class CommandGroup:
    """The commands of one of Redis' groups, such as `hash`."""

    def __init__(self, str name not None):
        self.name = name

    cdef int add(self, Handler handler, int arity, int traits, keys, str usage, int timeout_at=0) except -1:
        cdef Command command = Command.__new__(Command)
        command.name = usage.split()[0].rstrip(".:").lower().encode()
        if command.name in COMMANDS:
            raise AssertionError(f"the command {command.name!r} is declared twice")
        command.handler, command.arity, command.traits, command.keys = handler, arity, traits, keys
        command.timeout_at, command.group, command.usage = timeout_at, self.name, usage
        command.metric = OPCODES.get(command.name, FIRST_METRIC + len(COMMANDS.keys() - OPCODES.keys()))
        COMMANDS[command.name] = command
        slots[slot_of(command.name, len(command.name))] = <PyObject*>command
        return 0
