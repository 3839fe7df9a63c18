"""EVAL, EVALSHA and SCRIPT. Like any key handler, a script runs on a `TxnBuffer` as one transaction.

A node caches the scripts that it has received since it started, including those that SCRIPT LOAD sent to other nodes.
It fetches other scripts from its peers (`script_sharing`). If no node has a script, EVALSHA returns NOSCRIPT, as Redis
does after a restart, and the client then sends the source.
"""

from __future__ import annotations

import hashlib
import re
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import Any

from fastkv.api.redis.command_table import Command, KeyHandler, KeySpec, find
from fastkv.api.redis.counters import parse_int64
from fastkv.api.redis.databases import parse_db
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.lua import Interpreter
from fastkv.api.redis.replies import OK, CommandError, Reply
from fastkv.api.redis.server_commands import is_flush_mode
from fastkv.api.redis.session import Session
from fastkv.api.redis.txn_buffer import TxnBuffer

MAX_SCRIPTS = 10_000
MAX_SCRIPT_BYTES = 32 << 20
"""The limit on the total source size. Beyond either limit, the least recently used script is evicted."""
CHANNEL = b"\0scripts"
"""The internal channel on which nodes share loaded scripts."""
FLUSH_CHANNEL = b"\0script-flush"

_SHEBANG = re.compile(rb"#!([^ \n]*)([^\n]*)")


class _NumKeysSpec(KeySpec):
    """The key spec of EVAL: argument 2 is the number of keys, and the keys follow it."""

    def of(self, arguments: Sequence[bytes]) -> Sequence[bytes]:
        """Return the keys among `arguments`, or none if the number of keys is invalid."""
        try:
            return arguments[3 : 3 + max(0, parse_int64(arguments[2]))]
        except CommandError:
            return ()


NUMKEYS = _NumKeysSpec()


class ScriptCache:
    """The script cache of this process. `table` holds the commands that scripts may call."""

    def __init__(self, table: Mapping[bytes, Command]) -> None:
        self._table = table
        self._texts: OrderedDict[bytes, bytes] = OrderedDict()
        """Script sources by their SHA-1 in hexadecimal."""
        self._nbytes = 0
        self._interpreter: Interpreter | None = None
        self._compiled: dict[bytes, Any] = {}

    def load(self, text: bytes) -> bytes:
        """Compile and cache a script, and return its SHA-1. Raise CommandError if it is not valid Lua."""
        name = hashlib.sha1(text).hexdigest().encode()
        if name not in self._texts:
            self._compile(name, text)
            self.add(text)
        return name

    def add(self, text: bytes) -> None:
        """Cache a script without compiling it."""
        name = hashlib.sha1(text).hexdigest().encode()
        self._nbytes += len(text) - len(self._texts.get(name, b""))
        self._texts[name] = text
        while len(self._texts) > MAX_SCRIPTS or self._nbytes > MAX_SCRIPT_BYTES:
            oldest, evicted = self._texts.popitem(last=False)
            self._nbytes -= len(evicted)
            self._compiled.pop(oldest, None)

    def contains(self, name: bytes) -> bool:
        """Return whether the script with this SHA-1 is cached."""
        return name.lower() in self._texts

    def source(self, name: bytes) -> bytes:
        """Return the source of the script with this SHA-1, or empty bytes if it is not cached."""
        return self._texts.get(name, b"")

    def flush(self) -> None:
        """Evict all scripts."""
        self._texts.clear()
        self._compiled.clear()
        self._nbytes = 0
        self._interpreter = None

    def _compile(self, name: bytes, text: bytes) -> Any:
        if self._interpreter is None:
            self._interpreter = Interpreter()
        compiled = self._compiled.get(name)
        if compiled is None:
            found = _SHEBANG.match(text)
            if found is not None and found[1] != b"lua":
                raise CommandError(f"ERR Unexpected engine in script shebang: {found[0].decode(errors='replace')}")
            compiled = self._compiled[name] = self._interpreter.compile(text[found.end() if found else 0 :])
        return compiled

    def run(self, name: bytes, keys: TxnBuffer, arguments: Sequence[bytes], *, may_write: bool) -> Reply:
        """Run a cached script. As in Redis, writes made before an error are kept, unless it is LimitExceeded."""
        count = _parse_numkeys(arguments)
        name = name.lower()
        text = self._texts.get(name)
        if text is None:
            raise CommandError("NOSCRIPT No matching script. Please use EVAL.")
        self._texts.move_to_end(name)
        found = _SHEBANG.match(text)
        may_write = may_write and not (found and b"no-writes" in found[2])

        def call(words: Sequence[bytes]) -> Reply:
            return self._call(keys, words, may_write=may_write)

        compiled = self._compile(name, text)
        assert self._interpreter is not None, "_compile creates the interpreter"
        with keys.rolled_back_if_too_large():
            reply, line = self._interpreter.run(compiled, arguments[1 : 1 + count], arguments[1 + count :], call)
            if line is None or not isinstance(reply, CommandError):
                return reply
            if self._interpreter.out_of_memory:
                self._interpreter = None
                self._compiled.clear()
            raise type(reply)(f"{reply} script: {name.decode()}, on @user_script:{line}.")

    def _call(self, keys: TxnBuffer, words: Sequence[bytes], *, may_write: bool) -> Reply:
        """Execute a command for a script."""
        try:
            command = find(self._table, words)
        except CommandError as error:
            known = words[0].lower() in self._table
            problem = "Wrong number of args calling Redis command from script" if known else (
                "Unknown Redis command called from script"
            )
            raise CommandError(f"ERR {problem}") from error
        if command.name == "select":        # as in Redis, for the rest of the script only
            keys.db = parse_db(words[1], keys.databases)
            return OK
        if command.on_keys is None or command.keys is NUMKEYS:
            raise CommandError("ERR This Redis command is not allowed from script")
        if command.writes and not may_write:
            raise CommandError("ERR Write commands are not allowed from read-only scripts.")
        reply = command.on_keys(keys, words[2 if "|" in command.name else 1 :])
        ReplyBudget().add(reply)
        return reply


def _parse_numkeys(arguments: Sequence[bytes]) -> int:
    """Validate and return the number of keys passed to a script."""
    count = parse_int64(arguments[0])
    if count > len(arguments) - 1:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("ERR Number of keys can't be negative")
    return count


def build_commands(scripts: ScriptCache) -> Sequence[Command]:
    """Return the descriptors of the EVAL and SCRIPT commands."""

    def evaluate(name: str, *, may_write: bool) -> KeyHandler:
        def run(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
            _parse_numkeys(arguments[1:])
            return scripts.run(scripts.load(arguments[0]), keys, arguments[1:], may_write=may_write)

        run.__doc__ = f"{name} script count key … argument …: run a Lua script and return its result."
        return run

    def evaluate_sha(name: str, *, may_write: bool) -> KeyHandler:
        def run(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
            return scripts.run(arguments[0], keys, arguments[1:], may_write=may_write)

        run.__doc__ = f"{name} sha1 count key … argument …: run a cached Lua script and return its result."
        return run

    async def load(session: Session, arguments: Sequence[bytes]) -> Reply:
        """SCRIPT LOAD script: cache a script on all nodes and return its SHA-1."""
        name = scripts.load(arguments[0])
        session.service.publish(CHANNEL, arguments[0])
        return name

    async def exists(session: Session, arguments: Sequence[bytes]) -> Reply:
        """SCRIPT EXISTS sha1 …: return 1 for each script that is cached, otherwise 0."""
        return [int(scripts.contains(name)) for name in arguments]

    async def flush(session: Session, arguments: Sequence[bytes]) -> Reply:
        """SCRIPT FLUSH [ASYNC|SYNC]."""
        if not is_flush_mode(arguments):
            raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
        scripts.flush()
        session.clients.share(FLUSH_CHANNEL, b"")
        return OK

    async def kill(session: Session, arguments: Sequence[bytes]) -> Reply:
        """SCRIPT KILL: return NOTBUSY, because scripts have a short time limit."""
        raise CommandError("NOTBUSY No scripts in execution right now.")

    return (
        Command("eval", -3, evaluate("EVAL", may_write=True), keys=NUMKEYS, reads=True, writes=True),
        Command("eval_ro", -3, evaluate("EVAL_RO", may_write=False), keys=NUMKEYS, reads=True),
        Command("evalsha", -3, evaluate_sha("EVALSHA", may_write=True), keys=NUMKEYS, reads=True, writes=True),
        Command("evalsha_ro", -3, evaluate_sha("EVALSHA_RO", may_write=False), keys=NUMKEYS, reads=True),
        Command("script", -2, group=True),
        Command("script|exists", -3, on_session=exists),
        Command("script|flush", -2, on_session=flush),
        Command("script|kill", 2, on_session=kill),
        Command("script|load", 3, on_session=load),
    )
