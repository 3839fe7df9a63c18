"""EVAL and the other commands about scripts. A script is a function on the keyspace like any command: one transaction.

A node knows the scripts that it was given since it started, and those that SCRIPT LOAD brought to the others. To
EVALSHA with any other it answers NOSCRIPT, as Redis does after a restart, and clients then send the text.
"""

from __future__ import annotations

import hashlib
import re
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import Any

from fastkv.api.redis.command_table import Command, KeyHandler, KeySpec, find
from fastkv.api.redis.counters import parse_int64
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.lua import Interpreter
from fastkv.api.redis.replies import OK, CommandError, Reply
from fastkv.api.redis.server_commands import is_flush_mode
from fastkv.api.redis.session import Session
from fastkv.api.redis.txn_buffer import TxnBuffer

MAX_SCRIPTS = 10_000
MAX_SCRIPT_BYTES = 32 << 20
"""Of their texts. Beyond either, the one unused longest is forgotten."""
CHANNEL = b"\0scripts"
"""On which nodes tell each other of scripts."""

_SHEBANG = re.compile(rb"#!([^ \n]*)([^\n]*)")


class _NumKeysSpec(KeySpec):
    """Keys behind their number, which is the third word."""

    def of(self, arguments: Sequence[bytes]) -> Sequence[bytes]:
        """The keys among the arguments; none where their number is wrong."""
        try:
            return arguments[3 : 3 + max(0, parse_int64(arguments[2]))]
        except CommandError:
            return ()


NUMKEYS = _NumKeysSpec()


class ScriptCache:
    """The scripts that this process knows. `table` has the commands that they may call."""

    def __init__(self, table: Mapping[bytes, Command]) -> None:
        self._table = table
        self._texts: OrderedDict[bytes, bytes] = OrderedDict()
        """By the SHA-1 of the text, in hexadecimal digits."""
        self._nbytes = 0
        self._interpreter: Interpreter | None = None
        self._compiled: dict[bytes, Any] = {}

    def load(self, text: bytes) -> bytes:
        """Take a script: its name. Refused if it is no Lua."""
        name = hashlib.sha1(text).hexdigest().encode()
        if name not in self._texts:
            self._compile(name, text)
            self.add(text)
        return name

    def add(self, text: bytes) -> None:
        """Keep a script that somebody has loaded."""
        name = hashlib.sha1(text).hexdigest().encode()
        self._nbytes += len(text) - len(self._texts.get(name, b""))
        self._texts[name] = text
        while len(self._texts) > MAX_SCRIPTS or self._nbytes > MAX_SCRIPT_BYTES:
            oldest, evicted = self._texts.popitem(last=False)
            self._nbytes -= len(evicted)
            self._compiled.pop(oldest, None)

    def contains(self, name: bytes) -> bool:
        """Whether EVALSHA finds it."""
        return name.lower() in self._texts

    def flush(self) -> None:
        """Forget all of them."""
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
        """Run a script on the keyspace. What it did before an error stays, as in Redis."""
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
        raise CommandError(f"{reply} script: {name.decode()}, on @user_script:{line}.")

    def _call(self, keys: TxnBuffer, words: Sequence[bytes], *, may_write: bool) -> Reply:
        """Do a command for a script."""
        try:
            command = find(self._table, words)
        except CommandError as error:
            known = words[0].lower() in self._table
            problem = "Wrong number of args calling Redis command from script" if known else (
                "Unknown Redis command called from script"
            )
            raise CommandError(f"ERR {problem}") from error
        if command.on_keys is None or command.keys is NUMKEYS:
            raise CommandError("ERR This Redis command is not allowed from script")
        if command.writes and not may_write:
            raise CommandError("ERR Write commands are not allowed from read-only scripts.")
        reply = command.on_keys(keys, words[2 if "|" in command.name else 1 :])
        ReplyBudget().add(reply)
        return reply


def _parse_numkeys(arguments: Sequence[bytes]) -> int:
    """How many keys a script is given."""
    count = parse_int64(arguments[0])
    if count > len(arguments) - 1:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("ERR Number of keys can't be negative")
    return count


def build_commands(scripts: ScriptCache) -> Sequence[Command]:
    """The rows of EVAL and SCRIPT."""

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
        """SCRIPT LOAD script: its SHA-1."""
        name = scripts.load(arguments[0])
        session.service.publish(CHANNEL, arguments[0])
        return name

    async def exists(session: Session, arguments: Sequence[bytes]) -> Reply:
        """SCRIPT EXISTS sha1 …: 1 for each that is known."""
        return [int(scripts.contains(name)) for name in arguments]

    async def flush(session: Session, arguments: Sequence[bytes]) -> Reply:
        """SCRIPT FLUSH [ASYNC|SYNC]."""
        if not is_flush_mode(arguments):
            raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
        scripts.flush()
        return OK

    async def kill(session: Session, arguments: Sequence[bytes]) -> Reply:
        """SCRIPT KILL: none runs for long."""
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
