"""FUNCTION and FCALL. The libraries are private records, so the log, snapshots and backups carry them (docs/adr/0083).

| Key in PRIVATE_DB | Value |
|---|---|
| `c` | the catalog, in JSON: each library's `bytes`, and its `functions` as `library_loader.py` describes them |
| `l`, library | its source |
| `f`, function in lower case | its name, its library, the SHA-1 of the source, and its flags, separated by spaces |
"""

from libc.stdint cimport int64_t

from fastkv._core.codes cimport MAX_KEY_BYTES, Status
from fastkv._core.limits cimport Limit, allowed
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.scripting cimport Scripts, check_flags, run_with_flags, to_flags, to_key_count
from fastkv._core.redis.context cimport Context, NO_SCRIPT, RUNS_SCRIPT, WRITES
from fastkv._core.redis.helpers.arguments cimport wrong_arity
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.redis.helpers.glob cimport matches
from fastkv._core.redis.lua.interpreter cimport Interpreter

import hashlib
import json
import re

from fastkv._core.redis.declarations.command_spec import HELP_FLAGS, Spec, Subcommands
from fastkv._core.redis.errors import Abort, ReplyError
from fastkv._core.redis.helpers.payload import PayloadCursor
from fastkv._core.redis.helpers.rdb_writer import RdbWriter
from fastkv._core.redis.declarations.key_specs import CountedKeys
from fastkv._core.redis.lua.library_loader import FLAGS, INVALID_NAME
from fastkv.rdb import kinds

SOURCE_PREFIX = b"\xff\xffl"

cdef enum:
    MAX_NAME_BYTES = MAX_KEY_BYTES - 1      # its key starts with a letter

cdef bytes CATALOG_KEY = b"\xff\xffc", FUNCTION_PREFIX = b"\xff\xfff", NOT_FOUND = b"ERR Function not found"
cdef tuple HELP = (
    b"FUNCTION <subcommand> [<arg> ...]. Subcommands are:", b"LOAD [REPLACE] <code>", b"DELETE <library>",
    b"LIST [LIBRARYNAME <pattern>] [WITHCODE]", b"STATS", b"KILL", b"FLUSH [ASYNC|SYNC]", b"DUMP",
    b"RESTORE <payload> [FLUSH|APPEND|REPLACE]",
)


# -- libraries ---------------------------------------------------------------------------------------------------------

cdef int check_name(bytes owner, bytes name) except -1:
    """Raise ReplyError if the name of a library or a function is too long for its key."""
    if len(name) > MAX_NAME_BYTES:
        raise ReplyError(b"ERR a %b's name has %d bytes; the limit is %d" % (owner, len(name), MAX_NAME_BYTES))
    return 0


cdef bytes parse_library_name(Context c, bytes source):
    cdef Py_ssize_t end = source.find(b"\n")
    cdef bytes name = None
    if not source.startswith(b"#!"):
        raise ReplyError(b"ERR Missing library metadata")
    if end < 0:
        raise ReplyError(b"ERR Invalid library metadata")
    engine, *options = source[:end].split(None, 3)      # a second option is always an error
    for option in options:
        if option[:5].lower() != b"name=":
            raise ReplyError(b"ERR Invalid metadata value given: " + option)
        if name is not None:
            raise ReplyError(b"ERR Invalid metadata value, name argument was given multiple times")
        name = option[5:].strip(b"\"'")
    if name is None:
        raise ReplyError(b"ERR Library name was not given")
    check_name(b"library", name)
    if not re.fullmatch(rb"\w+", name):
        raise ReplyError(b"ERR " + INVALID_NAME)
    if engine.lower() != b"#!lua":
        raise ReplyError(b"ERR Engine '%b' not found" % engine[2:])
    return name


cdef bytes digest_of(bytes source):
    return hashlib.sha1(source).hexdigest().encode()


cdef tuple load_into(Context c, Interpreter interpreter, bytes source):
    c.workspace.spend(10 + len(source) // 64)
    return interpreter.load_library(c.workspace, digest_of(source), source, source.find(b"\n"))


cdef list flags_of(dict function):
    return [flag for flag in FLAGS if flag.decode() in function["flags"]]


cdef bytes function_key(bytes name):
    return FUNCTION_PREFIX + name.lower()


cdef int authorize_change(Context c) except -1:
    """A function runs with the permissions of its caller, so its author could use those of any user."""
    cdef int db
    for db in range(c.databases):
        c.authorize_range(db, b"", b"", <int>KeyAccess.READS | <int>KeyAccess.WRITES)
    return 0


cdef int remove_library(Context c, dict catalog, str name) except -1:
    authorize_change(c)
    for function in catalog.pop(name)["functions"]:
        c.workspace.write(function_key(function.encode()), None)
    return c.workspace.write(SOURCE_PREFIX + name.encode(), None)


cdef int add_library(Context c, dict catalog, bytes source) except -1:
    cdef Scripts scripts = <Scripts>c.shared.scripts
    cdef bytes library = parse_library_name(c, source), digest = digest_of(source), name
    authorize_change(c)
    cdef Interpreter interpreter = scripts.take_interpreter()
    try:
        functions = json.loads(load_into(c, interpreter, source)[1].decode("latin-1"))
    finally:
        scripts.interpreter = interpreter
    if not functions:
        raise ReplyError(b"ERR No functions registered")
    for text, function in functions.items():
        name = text.encode()
        check_name(b"function", name)
        if c.workspace.read(function_key(name)) is not None:
            raise ReplyError(b"ERR Function %b already exists" % name)
        c.workspace.write(function_key(name), b" ".join([name, library, digest, *flags_of(function)]))
    catalog[library.decode()] = {"bytes": len(source), "functions": functions}
    return c.workspace.write(SOURCE_PREFIX + library, source)


cdef int save_catalog(Context c, dict catalog, bint has_added) except -1:
    """Store the catalog. The libraries together must fit the reply of FUNCTION DUMP."""
    cdef int64_t limit_bytes = allowed(&c.workspace.limits, Limit.REPLY_SIZE)
    cdef bytes encoded = json.dumps(catalog, sort_keys=True).encode() if catalog else None
    cdef int64_t nbytes = len(encoded or b"") + sum([library["bytes"] for library in catalog.values()])
    if has_added and nbytes > limit_bytes:
        raise Abort(
            b"ERR the function libraries would take %d bytes, and the limit is %d (a quarter of "
            b"limits.request_memory_bytes); delete some with FUNCTION DELETE, or raise the setting on every node"
            % (nbytes, limit_bytes), Status.VALUE_TOO_LARGE)
    return c.workspace.write(CATALOG_KEY, encoded) if encoded != c.workspace.read(CATALOG_KEY) else 0


cdef bytes source_of(Context c, str library):
    return c.workspace.read(SOURCE_PREFIX + library.encode())


# -- FUNCTION ----------------------------------------------------------------------------------------------------------

cdef object too_many(bytes name):
    return ReplyError(b"ERR unknown subcommand or wrong number of arguments for '%b'. Try FUNCTION HELP." % name)


def _load(Context c, dict catalog, list words):
    *options, source = words
    for option in options:
        if option.lower() != b"replace":
            raise ReplyError(b"ERR Unknown option given: " + option[:128])
    name = parse_library_name(c, source)
    if name.decode() in catalog:
        if not options:
            raise ReplyError(b"ERR Library '%b' already exists" % name)
        remove_library(c, catalog, name.decode())
    add_library(c, catalog, source)
    c.reply.bulk(name)


def _delete(Context c, dict catalog, list words):
    if words[0].decode("latin-1") not in catalog:
        raise ReplyError(b"ERR Library not found")
    remove_library(c, catalog, words[0].decode())
    c.reply.ok()


def _flush(Context c, dict catalog, list words):
    if len(words) > 1:
        raise too_many(b"flush")
    if words and words[0].lower() not in (b"sync", b"async"):
        raise ReplyError(b"ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    for name in list(catalog):
        remove_library(c, catalog, name)
    c.reply.ok()


def _list(Context c, dict catalog, list words):
    with_code, pattern, rest = False, None, iter(words)
    for word in rest:
        if word.lower() == b"withcode" and not with_code:
            with_code = True
        elif word.lower() != b"libraryname" or pattern is not None:
            raise ReplyError(b"ERR Unknown argument " + word[:128])
        elif (pattern := next(rest, None)) is None:
            raise ReplyError(b"ERR library name argument was not given")
    names = [name for name in catalog if pattern is None or is_match(c, pattern, name)]
    c.reply.array(len(names))
    for name in names:
        c.reply.map(3 + with_code)
        c.reply.bulks([b"library_name", name.encode(), b"engine", b"LUA", b"functions"])
        write_functions(c, catalog[name]["functions"])
        if with_code:
            c.reply.bulks([b"library_code", source_of(c, name)])


cdef bint is_match(Context c, bytes pattern, str name) except -1:
    c.workspace.spend(10 + len(pattern))
    cdef bytes text = name.lower().encode()
    return matches(c.workspace, pattern.lower(), borrow(text))


cdef int write_functions(Context c, dict functions) except -1:
    c.reply.array(len(functions))
    for name, function in functions.items():
        c.reply.map(3)
        c.reply.bulks([b"name", name.encode(), b"description"])
        c.reply.bulk(function["description"].encode("latin-1") if "description" in function else None)
        c.reply.bulk(b"flags")
        c.reply.set(len(function["flags"]))
        for flag in flags_of(function):
            c.reply.status(flag)
    return 0


def _dump(Context c, dict catalog, list words):
    chunks = []
    writer = RdbWriter(chunks.append, c.workspace)
    for name in catalog:
        writer.write_library(source_of(c, name))
    writer.end_payload()
    c.reply.bulk(b"".join(chunks))


def _restore(Context c, dict catalog, list words):
    if len(words) > 2:
        raise too_many(b"restore")
    policy = words[1].lower() if len(words) == 2 else b"append"
    if policy not in (b"append", b"replace", b"flush"):
        raise ReplyError(b"ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
    sources = decode_libraries(c, words[0])
    for name in list(catalog):
        if policy == b"append" and name in sources:
            raise ReplyError(b"ERR Library %b already exists" % name.encode())
        if policy == b"flush" or name in sources:
            remove_library(c, catalog, name)
    for source in sources.values():
        add_library(c, catalog, source)
    c.reply.ok()


cdef dict decode_libraries(Context c, bytes payload):
    """Return the sources in the payload of FUNCTION DUMP, by name."""
    cursor, sources = PayloadCursor(c, payload), {}
    while cursor.left_bytes:
        if cursor.number(1) != kinds.LIBRARY:
            raise ReplyError(b"ERR given type is not a function")
        try:
            source = cursor.string()
        except ValueError:
            raise ReplyError(b"ERR Failed loading library payload") from None
        sources[parse_library_name(c, source).decode()] = source
    return sources


def _stats(Context c, dict catalog, list words):
    c.reply.map(2)
    c.reply.bulk(b"running_script")
    c.reply.null()
    c.reply.bulk(b"engines")
    c.reply.map(1)
    c.reply.bulk(b"LUA")
    c.reply.map(2)
    c.reply.bulk(b"libraries_count")
    c.reply.integer(len(catalog))
    c.reply.bulk(b"functions_count")
    c.reply.integer(sum([len(library["functions"]) for library in catalog.values()]))


def _kill(Context c, dict catalog, list words):
    raise ReplyError(b"NOTBUSY No scripts in execution right now.")


def _help(Context c, dict catalog, list words):
    c.reply.array(len(HELP))
    for line in HELP:
        c.reply.status(line)


cdef dict SUBCOMMANDS = {           # each with its arity
    b"load": (_load, -3), b"delete": (_delete, 3), b"flush": (_flush, -2), b"list": (_list, -2), b"dump": (_dump, 2),
    b"restore": (_restore, -3), b"stats": (_stats, 2), b"kill": (_kill, 2), b"help": (_help, 2),
}
ARITIES = {b"function|" + name: arity for name, (_, arity) in SUBCOMMANDS.items()}


cdef int manage(Context c, Arguments arguments) except -1:
    cdef bytes name = arguments[1].lower()
    if name not in SUBCOMMANDS:
        raise ReplyError(b"ERR unknown subcommand '%b'. Try FUNCTION HELP." % arguments[1][:128])
    handler, arity = SUBCOMMANDS[name]
    if arguments.count != arity if arity > 0 else arguments.count < -arity:
        raise wrong_arity(b"function|" + name)
    cdef dict catalog = json.loads(c.workspace.read(CATALOG_KEY) or b"{}")
    handler(c, catalog, arguments[2:])
    return save_catalog(c, catalog, name in (b"load", b"restore"))


# -- FCALL -------------------------------------------------------------------------------------------------------------

cdef int fcall(Context c, Arguments arguments) except -1:
    cdef Scripts scripts = <Scripts>c.shared.scripts
    cdef bytes record = None
    if arguments.at(1).nbytes <= MAX_NAME_BYTES:
        record = c.workspace.read(function_key(arguments[1]))
    if record is None:
        raise ReplyError(NOT_FOUND)
    name, library, digest, *flag_names = record.split()
    cdef int flags = to_flags(flag_names)
    cdef int64_t key_count = to_key_count(arguments, b"ERR Bad number of keys provided")
    check_flags(c, flags)
    cdef Interpreter interpreter = scripts.take_interpreter()
    try:
        loaded = interpreter.libraries.get(digest)
        if loaded is None:
            if (source := source_of(c, library.decode())) is None:      # deleted while this read has paused
                raise ReplyError(NOT_FOUND)
            loaded = load_into(c, interpreter, source)
        return run_with_flags(c, interpreter, name, loaded[0], flags, arguments, key_count)
    finally:
        scripts.interpreter = interpreter


cdef CommandGroup commands = CommandGroup("scripting")
commands.add(
    manage, -2, WRITES | NO_SCRIPT,
    Subcommands(
        delete=Spec(flags="write noscript", tips="request_policy:all_shards response_policy:all_succeeded"),
        dump=Spec(flags="noscript"),
        flush=Spec(flags="write noscript", tips="request_policy:all_shards response_policy:all_succeeded"),
        kill=Spec(flags="noscript allow_busy", tips="request_policy:all_shards response_policy:one_succeeded"),
        list=Spec(flags="noscript", tips="nondeterministic_output_order"),
        load=Spec(flags="write denyoom noscript", tips="request_policy:all_shards response_policy:all_succeeded"),
        restore=Spec(flags="write denyoom noscript", tips="request_policy:all_shards response_policy:all_succeeded"),
        stats=Spec(
            flags="noscript allow_busy",
            tips="nondeterministic_output request_policy:all_shards response_policy:special"),
        help=Spec(flags=HELP_FLAGS),
    ),
    "FUNCTION LOAD|DELETE|FLUSH|LIST|DUMP|RESTORE|STATS|KILL|HELP …: manage the libraries of Lua functions.")
commands.add(
    fcall, -3, WRITES | NO_SCRIPT | RUNS_SCRIPT,
    Spec(CountedKeys(at=2), "RW access update", flags="noscript stale skip_monitor no_mandatory_keys"),
    "FCALL function count key … argument …: run a Lua function.")
commands.add(
    fcall, -3, NO_SCRIPT | RUNS_SCRIPT,
    Spec(CountedKeys(at=2), "RO access", flags="readonly noscript stale skip_monitor no_mandatory_keys"),
    "FCALL_RO function count key … argument …: run a Lua function that has the flag no-writes.")
