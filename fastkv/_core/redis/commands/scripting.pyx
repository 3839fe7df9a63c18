"""EVAL and EVALSHA, and the script cache of a node.

As in Redis, a script that fails keeps its earlier writes. One that exceeds a limit changes nothing.
"""

cimport cython
from libc.stdint cimport int64_t

from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, NAMES_SCRIPT, NO_SCRIPT, RUNS_SCRIPT, WRITES
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.lua.interpreter cimport Interpreter
from fastkv._core.redis.lua.script_slots cimport ScriptSlots
from fastkv._core.redis.staging.workspace cimport Pages

import hashlib
import re
from collections import OrderedDict

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.declarations.key_specs import CountedKeys
from fastkv._core.redis.lua.library_loader import FLAGS

LOAD_SCRIPT = b"script:load"
"""The internal command with which a node compiles the source of SCRIPT LOAD."""
MAX_CROSS_SLOT_NAMES = 100

cdef enum:
    DEFAULT_BUDGET_BYTES = 16 << 20
    SCRIPT_BYTES = 320              # the memory of a cached script, besides its source

cdef dict FLAG_BITS = {b"no-writes": NO_WRITES, b"no-cluster": NO_CLUSTER, b"allow-cross-slot-keys": CROSSES_SLOTS}
cdef object WORD = re.compile(rb"\S+")
cdef object FLAG = re.compile(rb"([^,]*),")
cdef bytes FLAGS_OPTION = b"flags="
cdef bytes NOT_CACHED = b"NOSCRIPT No matching script. Please use EVAL."


@cython.final
cdef class Script:
    """A script and its flags."""

    cdef int parse_shebang(self, Pages meter) except -1:
        cdef Py_ssize_t end = self.source.find(b"\n")
        cdef int flags = 0
        if end < 0:
            raise ReplyError(b"ERR Invalid script shebang")
        words = WORD.finditer(self.source, 0, end)
        engine = next(words)[0]
        if engine != b"#!lua":
            raise ReplyError(b"ERR Unexpected engine in script shebang: " + engine)
        for word in words:
            flags |= parse_option(meter, word[0])
        self.flags = flags
        self.code_offset = end
        return 0


cdef int parse_option(Pages meter, bytes option) except -1:
    """Return the flags in a word of a shebang."""
    cdef int flags = 0
    meter.spend(4)
    if not option.startswith(FLAGS_OPTION):
        raise ReplyError(b"ERR Unknown lua shebang option: " + option)
    if option == FLAGS_OPTION:
        return 0
    for found in FLAG.finditer(option + b",", len(FLAGS_OPTION)):
        meter.spend(4)
        if found[1] not in FLAGS:
            raise ReplyError(b"ERR Unexpected flag in script shebang: " + found[1])
        flags |= FLAG_BITS.get(found[1], 0)
    return flags


def declares_no_writes(bytes source not None):
    """Return whether a script has a shebang that names no-writes. Unless that is a flag, the script cannot run."""
    return source.startswith(b"#!") and source.find(b"no-writes", 0, source.find(b"\n")) >= 0


@cython.final
cdef class Scripts:
    """The scripts that a node has received, by their SHA-1 in lower-case hexadecimal."""

    def __cinit__(self):
        self.cached = OrderedDict()
        self.budget_bytes = DEFAULT_BUDGET_BYTES
        self.cross_slot_calls = {}

    def __len__(self):
        return len(self.cached)

    def add(self, bytes source not None):
        """Cache a script without compiling it, and return its SHA-1."""
        return self.keep(self.script_for(source))

    def source(self, bytes name not None):
        """Return the source of a script, or None if it is not cached. `name` may be in any case."""
        cdef Script script = self.find(name)
        return None if script is None else script.source

    def flush(self):
        """Evict all scripts."""
        self.cached.clear()
        self.nbytes, self.interpreter = 0, None

    cdef Script find(self, bytes name):
        script = (<dict>self.cached).get(name)
        return (<dict>self.cached).get(name.lower()) if script is None else script

    cdef Script script_for(self, bytes source):
        """Return the cached script with this source, or a new one."""
        cdef bytes name = hashlib.sha1(source).hexdigest().encode()
        cdef Script script = self.find(name)
        if script is None:
            script = Script.__new__(Script)
            script.name, script.source = name, source
            script.flags = CROSSES_SLOTS        # as in Redis, unless it has a shebang
        return script

    cdef bytes keep(self, Script script):
        """Cache a script as the most recently used, and return its name."""
        if script.name in <dict>self.cached:
            self.cached.move_to_end(script.name)
            return script.name
        self.cached[script.name] = script
        self.nbytes += len(script.source)
        while len(self.cached) > 1 and self.nbytes + SCRIPT_BYTES * len(self.cached) > self.budget_bytes:
            self.nbytes -= len((<Script>self.cached.popitem(last=False)[1]).source)
            self.evicted += 1
        return script.name

    cdef Interpreter take_interpreter(self):
        """Return an interpreter that no paused script is using. Replacing a full one frees the evicted scripts."""
        cdef Interpreter interpreter = self.interpreter
        self.interpreter = None
        return Interpreter() if interpreter is None or interpreter.is_full() else interpreter


cdef int compile_script(Interpreter interpreter, Pages meter, Script script) except -1:
    """Return the script's function in the interpreter."""
    if not script.code_offset and script.source.startswith(b"#!"):
        script.parse_shebang(meter)
    return interpreter.compile(meter, script.name, script.source, script.code_offset)


def load_script(Context c not None, list arguments not None):
    """Execute LOAD_SCRIPT: compile and cache a script, and reply with its SHA-1 or the compiler's error."""
    cdef Scripts scripts = <Scripts>c.shared.scripts
    cdef Script script = scripts.script_for(arguments[1])
    cdef Interpreter interpreter = scripts.take_interpreter()
    try:
        compile_script(interpreter, c.workspace, script)
    except ReplyError as error:
        c.reply.error(error.text)
        return False
    finally:
        scripts.interpreter = interpreter
    c.reply.bulk(scripts.keep(script))
    return True


cdef int64_t to_key_count(Arguments arguments, bytes message) except -1:
    cdef int64_t key_count = to_integer(arguments.at(2), message)
    if key_count > arguments.count - 3:
        raise ReplyError(b"ERR Number of keys can't be greater than number of args")
    if key_count < 0:
        raise ReplyError(b"ERR Number of keys can't be negative")
    return key_count


cdef int to_flags(list names) except -1:
    cdef int flags = 0
    for name in names:
        flags |= FLAG_BITS.get(name, 0)
    return flags


cdef int check_flags(Context c, int flags) except -1:
    if flags & NO_CLUSTER and c.workspace.table.slots is not None:
        raise ReplyError(b"ERR Can not run script on cluster, 'no-cluster' flag is set.")
    if not c.command.traits & WRITES and not flags & NO_WRITES:
        raise ReplyError(b"ERR Can not execute a script with write flag using *_ro command.")
    return 0


cdef int run_with_flags(
    Context c, Interpreter interpreter, bytes name, int function, int flags, Arguments arguments, int64_t key_count,
) except -1:
    cdef bint was_read_only = c.read_only
    cdef int slot = c.slot
    cdef ScriptSlots slots = None if c.workspace.table.slots is None else ScriptSlots(c, flags & CROSSES_SLOTS)
    c.read_only |= flags & NO_WRITES or not c.command.traits & WRITES
    c.in_script = True
    interpreter.slots = slots
    try:
        return interpreter.execute(c, name, function, arguments, key_count)
    finally:
        c.read_only = was_read_only
        c.in_script = False
        c.slot = slot
        if slots is not None and slots.has_crossed and not c.workspace.table.slots.is_partial:
            count_crossing((<Scripts>c.shared.scripts).cross_slot_calls, name)


cdef int count_crossing(dict calls, bytes name) except -1:
    """Count a call that a split could break. An attempt that restarts, as after a read from disk, counts too."""
    if name not in calls and len(calls) >= MAX_CROSS_SLOT_NAMES:
        name = b"..."
    calls[name] = calls.get(name, 0) + 1
    return 0


cdef int evaluate(Context c, Arguments arguments, bint by_name) except -1:
    cdef Scripts scripts = <Scripts>c.shared.scripts
    cdef bytes given = arguments[1]
    cdef Interpreter interpreter
    cdef int64_t key_count
    cdef Script script
    cdef int function
    if by_name and len(given) != SHA_BYTES:
        raise ReplyError(NOT_CACHED)
    key_count = to_key_count(arguments, None)
    c.workspace.spend(10 + len(given) // 64)
    script = scripts.find(given) if by_name else scripts.script_for(given)
    if script is None:
        raise ReplyError(NOT_CACHED)
    interpreter = scripts.take_interpreter()
    try:
        function = compile_script(interpreter, c.workspace, script)
        scripts.keep(script)
        if script.code_offset:
            check_flags(c, script.flags)
        return run_with_flags(c, interpreter, script.name, function, script.flags, arguments, key_count)
    finally:
        scripts.interpreter = interpreter


cdef int eval_source(Context c, Arguments arguments) except -1:
    return evaluate(c, arguments, False)


cdef int evalsha(Context c, Arguments arguments) except -1:
    return evaluate(c, arguments, True)


cdef CommandGroup commands = CommandGroup("scripting")
commands.add(
    eval_source, -3, WRITES | NO_SCRIPT | RUNS_SCRIPT,
    Spec(CountedKeys(at=2), "RW access update", flags="noscript stale skip_monitor no_mandatory_keys"),
    "EVAL script count key … argument …: run a Lua script.")
commands.add(
    eval_source, -3, NO_SCRIPT | RUNS_SCRIPT,
    Spec(CountedKeys(at=2), "RO access", flags="readonly noscript stale skip_monitor no_mandatory_keys"),
    "EVAL_RO script count key … argument …: run a Lua script that only reads.")
commands.add(
    evalsha, -3, WRITES | NO_SCRIPT | NAMES_SCRIPT | RUNS_SCRIPT,
    Spec(CountedKeys(at=2), "RW access update", flags="noscript stale skip_monitor no_mandatory_keys"),
    "EVALSHA sha1 count key … argument …: run a cached Lua script.")
commands.add(
    evalsha, -3, NO_SCRIPT | NAMES_SCRIPT | RUNS_SCRIPT,
    Spec(CountedKeys(at=2), "RO access", flags="readonly noscript stale skip_monitor no_mandatory_keys"),
    "EVALSHA_RO sha1 count key … argument …: run a cached Lua script that only reads.")
