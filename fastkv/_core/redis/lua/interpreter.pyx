"""Compiles and runs scripts, and implements their `redis` library."""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t
from libc.string cimport memcpy, strcmp, strlen

from fastkv._core.frontend.acl cimport Denial
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit, allowed
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.context cimport Command, Context, NO_SCRIPT, WRITES, WRITE_ONLY, require_command
from fastkv._core.redis.lua.binary cimport open_bit, open_struct
from fastkv._core.redis.lua.capi cimport (
    Debug, Function, GLOBALS, NUMBER, REGISTRY, RUNTIME_ERROR, STRING, State, TABLE, load_api, lua,
)
from fastkv._core.redis.lua.cjson cimport open_cjson, reset_cjson
from fastkv._core.redis.lua.cmsgpack cimport open_cmsgpack
from fastkv._core.redis.lua.conversion cimport Protocols, push_error, push_field, push_reply, put_reply, wrap_in_table
from fastkv._core.redis.lua.limits cimport (
    BYTES_PER_WORK, ENDED, INTERRUPTED, OUT_OF_MEMORY, RUNNING, Vm, check_limits, close_vm, collect_garbage,
    compile_text, define, open_vm, put, release_text, run_limited, spend, vm_of,
)
from fastkv._core.redis.lua.sandbox cimport ERROR_HANDLER, GLOBAL_VALUES, open_standard_libraries, protect_globals
from fastkv._core.redis.encoding.reply cimport format_double
from fastkv._core.redis.staging.workspace cimport Pages, Workspace
from fastkv._core.state.keyspace cimport Keyspace

import hashlib
import logging
from functools import partial

from fastkv._core.redis.errors import ReplyError, over_limit
from fastkv._core.redis.lua.library_loader import LOADER
from fastkv.version import REDIS_VERSION

log = logging.getLogger(__name__)

cdef enum:
    MAX_COMPILED_BYTES = 16 << 20
    MAX_LOGGED_LINES = 100          # by one script; waiting for the log does not count as CPU time
    MAX_LOGGED_BYTES = 4096         # of one line
    IDLE_GARBAGE_BYTES = 4 << 20
    FIRST_KEY = 3

cdef const char* LIBRARY_LOADER = <bytes>LOADER
cdef tuple LOG_LEVELS = (logging.DEBUG, logging.DEBUG, logging.INFO, logging.WARNING)
# Commands of Redis that concern a connection or the server, and which the engine therefore does not have.
cdef frozenset CONNECTION_COMMANDS = frozenset(b"""
    acl asking auth bgrewriteaof bgsave client cluster command config debug discard exec failover hello info lastsave
    latency migrate module monitor multi psubscribe psync pubsub punsubscribe quit readonly readwrite replconf replicaof
    reset role save script sentinel shutdown slaveof slowlog ssubscribe subscribe sunsubscribe swapdb sync unsubscribe
    unwatch wait waitaof""".split())
cdef tuple SERVER_COMMANDS = (b"info", b"pubsub")      # those of them that the node executes for a script
cdef int[3] version
version[0], version[1], version[2] = map(int, REDIS_VERSION.split("."))


# -- Python work; nothing here may raise a Lua error -------------------------------------------------------------------


cdef void interrupt(Vm* vm, object error) noexcept:
    (<Interpreter>vm.owner).interruption = error
    vm.outcome = INTERRUPTED


cdef void on_tick(Vm* vm) noexcept with gil:
    """Check the script's time, which may pause it. Work that continues after the script has ended only pauses."""
    cdef Pages meter = (<Interpreter>vm.owner).meter
    cdef Keyspace table = (<Workspace>meter).table if isinstance(meter, Workspace) else None
    try:
        if vm.outcome == RUNNING:
            (<Interpreter>vm.owner).charge_time()
            meter.check_time()
        elif table is not None and table.fiber is not None:
            table.spend(table.slice_work)
    except BaseException as error:
        interrupt(vm, error)


cdef Arguments read_arguments(State L, Vm* vm):
    """Return the arguments of a Lua function, which are strings and numbers."""
    cdef Arguments arguments = (<Interpreter>vm.owner).called
    cdef size_t nbytes = 0, total = 0
    cdef const char* text
    cdef int i
    arguments.clear()
    for i in range(1, lua.gettop(L) + 1):
        if lua.type(L, i) == NUMBER:
            arguments.add_owned(format_double(lua.tonumber(L, i) + 0.0))      # -0 becomes 0
            continue
        text = lua.tolstring(L, i, &nbytes)
        total += nbytes
        (<Interpreter>vm.owner).meter.check(Limit.INTERMEDIATE_MEMORY, total)      # the command may copy them
        arguments.add(Key(<const uint8_t*>text, nbytes))
    vm.work += total // BYTES_PER_WORK
    return arguments


cdef const char* refusal(Context c, Command command, Arguments arguments) except? NULL:
    """Return the error reply if a script may not execute a command, or NULL."""
    if command is None and (<bytes>arguments[0]).lower() not in CONNECTION_COMMANDS:
        return "-ERR Unknown Redis command called from script\r\n"
    if command is not None and not command.accepts(arguments.count):
        return "-ERR Wrong number of args calling Redis command from script\r\n"
    if command is None or command.traits & NO_SCRIPT:
        return "-ERR This Redis command is not allowed from script\r\n"
    if c.read_only and command.traits & WRITES:
        return "-ERR Write commands are not allowed from read-only scripts.\r\n"
    return NULL


cdef inline const char* take_reply(Context c, Py_ssize_t start, size_t* nbytes) noexcept:
    """Remove the reply that begins at `start`, and return it."""
    nbytes[0] = c.reply.length - start
    c.reply.length = start
    return <const char*>c.reply.data + start


def _spend(Workspace workspace, Py_ssize_t work):
    workspace.spend(work)


cdef bint run_server_command(Context c, Arguments arguments, int protocol) except -1:
    """Write the reply of one of SERVER_COMMANDS. Return False for any other command."""
    execute = c.shared.scripts.server_commands
    if execute is None or (<bytes>arguments[0]).lower() not in SERVER_COMMANDS:
        return False
    require_command(c, (<bytes>arguments[0]).lower(), arguments[1] if arguments.count > 1 else b"")
    if c.shared.activity.on_script_command is not None:
        c.note_called(arguments)
    cdef bytes reply = execute(arguments[:], c.grants, c.db, protocol, partial(_spend, c.workspace))
    c.reply.check_limit(len(reply))
    c.reply.write(reply)
    return True


cdef const char* execute_command(State L, Run* run, size_t* nbytes) noexcept with gil:
    """Execute a command and return its reply, which is valid until the next one. Return NULL if interrupted."""
    cdef Context c = (<Interpreter>run.vm.owner).context
    cdef Py_ssize_t start = c.reply.length
    cdef const char* refused
    cdef Command command
    cdef Arguments arguments
    try:
        arguments = read_arguments(L, &run.vm)
        command = find_command(arguments.at(0).at, arguments.at(0).nbytes)
        if command is None and run_server_command(c, arguments, run.script_protocol):
            return take_reply(c, start, nbytes)
        refused = refusal(c, command, arguments)
        if refused != NULL:
            nbytes[0] = strlen(refused)
            return refused
        if (<Interpreter>run.vm.owner).slots is not None:
            (<Interpreter>run.vm.owner).slots.enter(c, command, arguments)
        if c.shared.activity.on_script_command is not None:
            c.note_called(arguments)
        c.reply.protocol = run.script_protocol
        if not c.run_nested(command, arguments):
            c.shared.activity.script_failures[command.metric] += 1
        c.shared.activity.script_calls[command.metric] += 1
        return take_reply(c, start, nbytes)
    except BaseException as error:
        interrupt(&run.vm, error)
        return NULL


cdef bint is_permitted(Context c, Command command, Arguments arguments) except -1:
    cdef int access = KeyAccess.WRITES if command.traits & WRITES else 0
    cdef Denial denial
    cdef bytes key
    if not command.traits & WRITE_ONLY:
        access |= KeyAccess.READS
    if c.grants is not None and c.grants.commands is not None and (
            c.grants.commands.find_denied(command.name, arguments[1] if arguments.count > 1 else b"")):
        return False
    if c.grants is not None and command.accepts(arguments.count):
        for key in command.keys.find(arguments) or ():
            if not c.grants.allow_key(access, c.db, key, len(key), &denial):
                return False
    return True


cdef int check_permission(State L, Vm* vm) noexcept with gil:
    """Return whether the user may execute a command, or -1 if it is unknown."""
    cdef Command command
    cdef Arguments arguments
    try:
        arguments = read_arguments(L, vm)
        command = find_command(arguments.at(0).at, arguments.at(0).nbytes)
        return -1 if command is None else is_permitted((<Interpreter>vm.owner).context, command, arguments)
    except BaseException as error:
        interrupt(vm, error)
        return 0


cdef void write_sha1(Vm* vm, const char* text, size_t nbytes, char* digest) noexcept with gil:
    try:
        hexadecimal = hashlib.sha1(text[:nbytes]).hexdigest().encode()
        memcpy(digest, <const char*>hexadecimal, 40)
    except BaseException as error:
        interrupt(vm, error)


cdef void write_log(Vm* vm, int level, const char* text, size_t nbytes) noexcept with gil:
    cdef Run* run = <Run*>vm
    try:
        if log.isEnabledFor(LOG_LEVELS[level]):
            run.logged_lines += 1
            if run.logged_lines <= MAX_LOGGED_LINES:
                log.log(LOG_LEVELS[level], "Lua script: %s", text[:nbytes].decode("utf-8", "replace"))
            elif run.logged_lines == MAX_LOGGED_LINES + 1:
                log.warning("a Lua script logged more than %d lines; the rest are dropped", <int>MAX_LOGGED_LINES)
    except BaseException as error:
        interrupt(vm, error)


# -- the redis library -------------------------------------------------------------------------------------------------


cdef int raise_error(State L, const char* text) noexcept nogil:
    push_error(L, text, strlen(text))
    return lua.error(L)


cdef const char* invalid_command(State L) noexcept nogil:
    """Return the error reply if the arguments cannot be a command, or NULL."""
    cdef int i
    for i in range(1, lua.gettop(L) + 1):
        if not lua.isstring(L, i):
            return "-ERR Lua redis lib command arguments must be strings or integers\r\n"
    if not lua.gettop(L):
        return "-ERR Please specify at least one argument for this redis lib call\r\n"
    return NULL


cdef bint push_result(State L) noexcept nogil:
    """Execute a command and push its reply. Return whether it succeeded."""
    cdef Vm* vm = vm_of(L)
    cdef const char* reply = invalid_command(L)
    cdef size_t nbytes = 0 if reply == NULL else strlen(reply)
    if reply == NULL:
        reply = execute_command(L, <Run*>vm, &nbytes)
    lua.settop(L, 0)
    if reply == NULL:
        check_limits(L, vm)
    push_reply(L, vm, reply, nbytes)
    return reply[0] != b"-"


cdef int redis_call(State L) noexcept nogil:
    return 1 if push_result(L) else lua.error(L)


cdef int redis_pcall(State L) noexcept nogil:
    push_result(L)
    return 1


cdef int acl_check_cmd(State L) noexcept nogil:
    cdef const char* invalid = invalid_command(L)
    cdef int permitted
    if invalid != NULL:
        push_reply(L, vm_of(L), invalid, strlen(invalid))
        lua.error(L)
    permitted = check_permission(L, vm_of(L))
    if permitted < 0:
        raise_error(L, "ERR Invalid command passed to redis.acl_check_cmd()")
    check_limits(L, vm_of(L))
    lua.pushboolean(L, permitted)
    return 1


cdef int sha1hex(State L) noexcept nogil:
    cdef char[40] digest
    cdef size_t nbytes = 0
    cdef const char* text
    if lua.gettop(L) != 1:
        raise_error(L, "ERR wrong number of arguments")
    text = lua.tolstring(L, 1, &nbytes)
    write_sha1(vm_of(L), text if nbytes else <const char*>"", nbytes, digest)
    vm_of(L).work += 10 + nbytes // BYTES_PER_WORK
    check_limits(L, vm_of(L))
    lua.pushlstring(L, digest, 40)
    return 1


cdef int redis_log(State L) noexcept nogil:
    cdef Vm* vm = vm_of(L)
    cdef size_t nbytes = 0, start = vm.text_bytes
    cdef const char* text
    cdef int i
    if lua.gettop(L) < 2:
        raise_error(L, "ERR redis.log() requires two arguments or more.")
    if not lua.isnumber(L, 1):
        raise_error(L, "ERR First argument must be a number (log level).")
    if not -1 < lua.tonumber(L, 1) < 4:
        raise_error(L, "ERR Invalid log level.")
    put(L, vm, "", 0)
    for i in range(2, lua.gettop(L) + 1):
        text = lua.tolstring(L, i, &nbytes)
        if text != NULL and vm.text_bytes - start < MAX_LOGGED_BYTES:
            put(L, vm, " ", i > 2)
            put(L, vm, text, min(nbytes, <size_t>MAX_LOGGED_BYTES))
    write_log(vm, <int>lua.tonumber(L, 1), vm.text + start, min(vm.text_bytes - start, <size_t>MAX_LOGGED_BYTES))
    vm.text_bytes = start
    check_limits(L, vm)
    return 0


cdef bint has_one_string(State L) noexcept nogil:
    """Return whether the only argument is a string. If not, push an error."""
    if lua.gettop(L) == 1 and lua.type(L, 1) == STRING:
        return True
    cdef const char* text = "ERR wrong number or type of arguments"
    push_error(L, text, strlen(text))
    return False


cdef int error_reply(State L) noexcept nogil:
    cdef const char* text
    if has_one_string(L):
        text = lua.tolstring(L, 1, NULL)
        text += text[0] == b"-"
        push_error(L, text, strlen(text))
    return 1


cdef int status_reply(State L) noexcept nogil:
    if has_one_string(L):
        wrap_in_table(L, "ok")
    return 1


cdef int setresp(State L) noexcept nogil:
    if lua.gettop(L) != 1:
        raise_error(L, "ERR redis.setresp() requires one argument.")
    if not 2 <= lua.tonumber(L, 1) < 4:
        raise_error(L, "ERR RESP version must be 2 or 3.")
    (<Run*>vm_of(L)).script_protocol = <int>lua.tonumber(L, 1)
    return 0


cdef int set_repl(State L) noexcept nogil:
    """Check the flags and ignore them: every write is replicated."""
    if lua.gettop(L) != 1:
        raise_error(L, "ERR redis.set_repl() requires one argument.")
    if not -1 < lua.tonumber(L, 1) < 4:
        raise_error(L, "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
    return 0


cdef int return_true(State L) noexcept nogil:
    lua.pushboolean(L, True)
    return 1


cdef int return_false(State L) noexcept nogil:
    lua.pushboolean(L, False)
    return 1


cdef int return_nothing(State L) noexcept nogil:
    return 0


cdef void define_number(State L, const char* name, double number) noexcept nogil:
    lua.pushnumber(L, number)
    lua.setfield(L, -2, name)


cdef void open_redis(State L) noexcept nogil:
    lua.createtable(L, 0, 0)
    define(L, "call", redis_call)
    define(L, "pcall", redis_pcall)
    define(L, "acl_check_cmd", acl_check_cmd)
    define(L, "sha1hex", sha1hex)
    define(L, "log", redis_log)
    define(L, "error_reply", error_reply)
    define(L, "status_reply", status_reply)
    define(L, "setresp", setresp)
    define(L, "set_repl", set_repl)
    define(L, "replicate_commands", return_true)
    define(L, "breakpoint", return_false)
    define(L, "debug", return_nothing)
    define_number(L, "LOG_DEBUG", 0)
    define_number(L, "LOG_VERBOSE", 1)
    define_number(L, "LOG_NOTICE", 2)
    define_number(L, "LOG_WARNING", 3)
    define_number(L, "REPL_NONE", 0)
    define_number(L, "REPL_AOF", 1)
    define_number(L, "REPL_SLAVE", 2)
    define_number(L, "REPL_REPLICA", 2)
    define_number(L, "REPL_ALL", 3)
    define_number(L, "REDIS_VERSION_NUM", version[0] << 16 | version[1] << 8 | version[2])
    lua.pushfstring(L, "%d.%d.%d", version[0], version[1], version[2])
    lua.setfield(L, -2, "REDIS_VERSION")
    lua.pushvalue(L, -1)
    lua.setfield(L, GLOBALS, "server")      # Valkey's name
    lua.setfield(L, GLOBALS, "redis")


# -- compiling and running ---------------------------------------------------------------------------------------------


cdef int describe_error(State L) noexcept nogil:
    """Return the reply's text for an error that ends a script."""
    cdef Run* run = <Run*>vm_of(L)
    cdef Debug frame
    cdef int level
    if run.vm.outcome != RUNNING:
        return 1
    if lua.type(L, 1) != TABLE:
        lua.getfield(L, GLOBALS, "tostring")
        lua.insert(L, 1)
        lua.call(L, 1, 1)
        lua.pushfstring(L, "ERR %s", lua.tolstring(L, 1, NULL))
    elif not push_field(L, "err", STRING) and not push_field(L, "err", NUMBER):
        lua.pushstring(L, "ERR unknown error")
    for level in range(1, 4):
        if lua.getstack(L, level, &frame) and lua.getinfo(L, "Sl", &frame) and strcmp(frame.what, "C"):
            lua.pushfstring(
                L, "%s script: %s, on %s:%d.", lua.tolstring(L, -1, NULL), run.name, frame.source, frame.currentline)
            break
    return 1


cdef int open_libraries(State L) noexcept nogil:
    open_standard_libraries(L)
    open_redis(L)
    open_cjson(L)
    open_cmsgpack(L)
    open_struct(L)
    open_bit(L)
    protect_globals(L)
    lua.pushcclosure(L, describe_error, 0)
    lua.rawseti(L, REGISTRY, ERROR_HANDLER)
    forget_arguments(L)
    return 0


cdef void forget_arguments(State L) noexcept nogil:
    """Let the collector free KEYS and ARGV. After the first call, this allocates nothing and cannot fail."""
    lua.rawgeti(L, REGISTRY, GLOBAL_VALUES)
    lua.pushboolean(L, False)
    lua.setfield(L, -2, "KEYS")
    lua.pushboolean(L, False)
    lua.setfield(L, -2, "ARGV")
    lua.settop(L, 0)


cdef void fail_with_top(State L, Run* run) noexcept nogil:
    cdef const char* text = lua.tolstring(L, -1, NULL)
    run.failed, run.vm.text_bytes = True, 0
    put(L, &run.vm, text, strlen(text))


cdef int compile_script(State L) noexcept nogil:
    cdef Run* run = <Run*>vm_of(L)
    if compile_text(L, run.source, run.source_bytes, "@user_script"):
        lua.pushfstring(L, "ERR Error compiling script (new function): %s", lua.tolstring(L, -1, NULL))
        fail_with_top(L, run)
    else:
        run.function = lua.ref(L, REGISTRY)
    return 0


cdef void use_globals(State L, int index) noexcept nogil:
    """Let scripts see the table at an index as their globals. This allocates nothing and cannot fail."""
    lua.getmetatable(L, GLOBALS)
    lua.pushvalue(L, index)
    lua.setfield(L, -2, "__index")
    lua.settop(L, -2)


cdef int run_library(State L) noexcept nogil:
    cdef Run* run = <Run*>vm_of(L)
    cdef size_t nbytes = 0
    reset_cjson(&run.vm)
    lua.settop(L, 0)
    lua.rawgeti(L, REGISTRY, GLOBAL_VALUES)
    compile_text(L, LIBRARY_LOADER, strlen(LIBRARY_LOADER), "@library_loader")
    lua.call(L, 0, 2)
    if compile_text(L, run.source, run.source_bytes, "@user_function"):
        lua.pushfstring(L, "ERR Error compiling function: %s", lua.tolstring(L, -1, NULL))
        fail_with_top(L, run)
        return 0
    use_globals(L, 2)
    cdef int status = lua.pcall(L, 1, 2, 0)
    use_globals(L, 1)
    check_limits(L, &run.vm)
    if status:
        if lua.type(L, -1) != TABLE or not push_field(L, "err", STRING):
            lua.pushfstring(L, "ERR %s", lua.tolstring(L, -1, NULL))
        lua.pushfstring(L, "ERR Error registering functions: %s", lua.tolstring(L, -1, NULL))
        fail_with_top(L, run)
        return 0
    run.function, run.vm.text_bytes = lua.ref(L, REGISTRY), 0
    cdef const char* described = lua.tolstring(L, -1, &nbytes)
    put(L, &run.vm, described, nbytes)
    return 0


cdef void push_array(State L, Run* run, Py_ssize_t start, Py_ssize_t stop) noexcept nogil:
    cdef Py_ssize_t i
    cdef Key argument
    lua.createtable(L, <int>(stop - start), 0)
    for i in range(start, stop):
        argument = run.arguments[i]
        spend(L, &run.vm, 1 + argument.nbytes // BYTES_PER_WORK)
        lua.pushlstring(L, <const char*>argument.at, argument.nbytes)
        lua.rawseti(L, -2, <int>(i - start + 1))


cdef int run_script(State L) noexcept nogil:
    cdef Run* run = <Run*>vm_of(L)
    cdef int status
    reset_cjson(&run.vm)
    lua.settop(L, 0)
    lua.rawgeti(L, REGISTRY, ERROR_HANDLER)
    lua.rawgeti(L, REGISTRY, GLOBAL_VALUES)
    lua.rawgeti(L, REGISTRY, run.function)
    cdef bint is_library = lua.type(L, -1) == TABLE
    if is_library:
        lua.getfield(L, -1, run.name)
    push_array(L, run, FIRST_KEY, FIRST_KEY + run.key_count)
    push_array(L, run, FIRST_KEY + run.key_count, run.argument_count)
    if not is_library:
        lua.setfield(L, 2, "ARGV")
        lua.setfield(L, 2, "KEYS")
    status = lua.pcall(L, 2 if is_library else 0, 1, 1)
    check_limits(L, &run.vm)
    run.vm.text_bytes = 0
    if not status:
        put_reply(L, &run.vm, Protocols(run.client_protocol, run.script_protocol), 0)
        return 0
    if status != RUNTIME_ERROR or not lua.isstring(L, -1):      # the handler itself has failed
        lua.pushfstring(L, "ERR Error running script %s, error in error handling", run.name)
    fail_with_top(L, run)
    return 0


@cython.final
cdef class Interpreter:
    """A Lua state. It runs one script at a time, and keeps all that it has compiled."""

    def __cinit__(self):
        self.called = Arguments()
        load_api()
        self.functions, self.libraries = {}, {}
        self.run.vm.owner, self.run.vm.on_tick = <void*>self, on_tick
        if not open_vm(&self.run.vm) or lua.cpcall(self.run.vm.main, open_libraries, NULL):
            raise MemoryError("cannot create a Lua interpreter")
        self.base_bytes = self.run.vm.used_bytes

    def __dealloc__(self):
        close_vm(&self.run.vm)

    cdef bint is_full(self) noexcept:
        return self.base_bytes > MAX_COMPILED_BYTES

    cdef int compile(self, Pages meter, bytes name, bytes source, Py_ssize_t offset) except -1:
        function = self.functions.get(name)
        if function is None:
            self.load_text(meter, compile_script, source, offset)
            function = self.functions[name] = self.run.function
        return function

    cdef tuple load_library(self, Pages meter, bytes digest, bytes source, Py_ssize_t offset):
        if digest not in self.libraries:
            described = self.load_text(meter, run_library, source, offset)
            self.libraries[digest] = self.run.function, described
        return self.libraries[digest]

    cdef bytes load_text(self, Pages meter, Function function, bytes source, Py_ssize_t offset):
        """Call a function that adds compiled source to the registry, and return its text."""
        cdef size_t before = self.run.vm.used_bytes
        self.run.source, self.run.source_bytes = PyBytes_AS_STRING(source) + offset, PyBytes_GET_SIZE(source) - offset
        self.run.logged_lines = 0
        try:
            self.call_limited(meter, function)
            self.base_bytes += self.run.vm.used_bytes - min(before, self.run.vm.used_bytes)
            return self.run.vm.text[:self.run.vm.text_bytes]
        finally:
            self.clean_up()

    cdef int execute(self, Context c, bytes name, int function, Arguments arguments, Py_ssize_t key_count) except -1:
        cdef Run* run = &self.run
        cdef uint8_t db = c.db
        run.name, run.function, run.key_count = name, function, key_count
        run.arguments, run.argument_count = <const Key*>arguments.slices.data, arguments.count
        run.client_protocol, run.script_protocol, run.vm.random_state = c.reply.protocol, 2, c.random()
        self.context, run.logged_lines = c, 0
        c.workspace.start_timer()
        try:
            self.call_limited(c.workspace, run_script)
            c.reply.check_limit(run.vm.text_bytes)
            return c.reply.put(<const uint8_t*>run.vm.text, run.vm.text_bytes)
        finally:
            self.context, c.db, c.reply.protocol = None, db, run.client_protocol
            forget_arguments(run.vm.main)
            self.clean_up()

    cdef int call_limited(self, Pages meter, Function function) except -1:
        """Call a function within the limits, and raise the exception for its outcome."""
        cdef Vm* vm = &self.run.vm
        cdef int status
        self.meter, self.charged_s, self.run.failed = meter, 0, False
        vm.script_bytes = allowed(&meter.limits, Limit.SCRIPT_MEMORY)
        status = run_limited(vm, function, self.base_bytes)
        meter.work += vm.work
        if self.charged_s:
            self.charge_time()
        self.raise_interruption()
        if vm.outcome == OUT_OF_MEMORY:
            raise over_limit(Limit.SCRIPT_MEMORY, vm.wanted_bytes, vm.script_bytes)
        if status:
            raise RuntimeError(f"the Lua interpreter failed with status {status}")
        if self.run.failed:
            raise ReplyError(vm.text[:vm.text_bytes])
        return 0

    cdef int charge_time(self) except -1:
        """Count the CPU time of a slow script as work, so that it ends its batch. Its own count can be far too low."""
        cdef double now_s = self.meter.cpu_time()
        if self.charged_s and now_s - self.charged_s > 0.001:
            self.meter.work += <Py_ssize_t>((now_s - self.charged_s) * 1e7)
        self.charged_s = now_s
        return 0

    cdef int raise_interruption(self) except -1:
        if self.interruption is not None:
            error, self.interruption = self.interruption, None
            raise error
        return 0

    cdef int clean_up(self) except -1:
        """Free what the last call has left behind. This may pause, so the fiber may be cancelled in it."""
        cdef Vm* vm = &self.run.vm
        release_text(vm)
        if vm.used_bytes > 2 * self.base_bytes + IDLE_GARBAGE_BYTES or vm.outcome == OUT_OF_MEMORY:
            vm.outcome = ENDED
            collect_garbage(vm.main, vm, 0)
            if self.libraries:      # their local variables may keep growing
                self.base_bytes = vm.used_bytes
        self.meter = None
        return self.raise_interruption()
