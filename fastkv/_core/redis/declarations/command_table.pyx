"""The engine's commands by name. Each module in `commands/` declares its own when it is imported."""

from cpython.object cimport PyObject
from libc.stdint cimport uint64_t, uint8_t

from fastkv._core.cursor cimport load_partial, load_u64
from fastkv._core.frontend.request_metrics cimport OPCODES
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.context cimport Command, Handler
from fastkv._core.redis.encoding.slices cimport borrow, is_option

from fastkv._core.redis.declarations.command_spec import Spec

cdef enum:
    SLOTS = 1024                    # of the hash table; a power of two

cdef struct Slot:
    uint64_t word                   # the `first_word` of the name
    Py_ssize_t nbytes
    PyObject* command               # borrowed from COMMANDS

cdef extern from *:
    const uint64_t EACH_BYTE "0x0101010101010101ULL"

COMMANDS = {}
"""Every `Command` by name."""
SPECS = {}
"""The `Spec` of every command by name."""

cdef Slot slots[SLOTS]


cdef inline uint64_t first_word(const uint8_t* name, Py_ssize_t nbytes) noexcept nogil:
    """Return up to 8 bytes of a name in lower case. Each sum carries into the top bit of a byte from A, or after Z."""
    cdef uint64_t word = load_u64(name) if nbytes >= 8 else load_partial(name, nbytes), low = word & EACH_BYTE * 0x7F
    return word | ((low + EACH_BYTE * 0x3F) & ~(low + EACH_BYTE * 0x25) & ~word & EACH_BYTE * 0x80) >> 2


cdef inline Slot* slot_of(const uint8_t* name, Py_ssize_t nbytes) noexcept:
    """Return the slot that has this name, or the free one in which it belongs."""
    cdef uint64_t word = first_word(name, nbytes), at = (word + nbytes) * 0x9E3779B97F4A7C15ULL >> 32
    cdef Slot* slot = &slots[at % SLOTS]
    while slot.command != NULL and not (
            slot.word == word and slot.nbytes == nbytes
            and (nbytes <= 8 or is_option(Key(name, nbytes), (<Command>slot.command).name))):
        at += 1
        slot = &slots[at % SLOTS]
    return slot


cdef Command find_command(const uint8_t* name, Py_ssize_t nbytes):
    cdef PyObject* found = slot_of(name, nbytes).command
    return None if found == NULL else <Command>found


cdef class CommandGroup:
    """The commands of one of Redis' groups, such as `hash`."""

    def __init__(self, str name not None):
        self.name = name

    cdef int add(self, Handler handler, int arity, int traits, spec, str usage, int timeout_at=0) except -1:
        cdef Command command = Command.__new__(Command)
        command.name = usage.split()[0].rstrip(".:").lower().encode()
        if command.name in COMMANDS:
            raise AssertionError(f"the command {command.name!r} is declared twice")
        if not isinstance(spec, Spec):
            raise AssertionError(f"the command {command.name!r} needs a Spec, with its keys and their flags")
        command.handler = handler
        command.arity = arity
        command.traits = traits
        command.keys = spec.keys
        command.timeout_at = timeout_at
        command.group = self.name
        command.usage = usage
        command.metric = FIRST_METRIC + len(COMMANDS)
        if command.metric >= OPCODES:
            raise AssertionError(f"RequestStats has no row for the command {command.name!r}")
        COMMANDS[command.name] = command
        SPECS[command.name] = spec
        cdef Key name = borrow(command.name)
        slot_of(name.at, name.nbytes)[0] = Slot(first_word(name.at, name.nbytes), name.nbytes, <PyObject*>command)
        return 0
