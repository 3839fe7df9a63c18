"""The Python half of the Lua interpreter for scripts: host functions and limits. See also `sandbox.lua`."""

from __future__ import annotations

import hashlib
import json
import logging
import time
from collections.abc import Callable, Sequence
from importlib import resources
from typing import Any

from lupa import lua51

from fastkv.api.redis.limits import LimitExceeded, ReplyBudget
from fastkv.api.redis.replies import CommandError, Reply, SimpleString
from fastkv.api.redis.txn_buffer import StorageLimitError

log = logging.getLogger(__name__)

MAX_SCRIPT_S = 0.05
"""The CPU time limit of a script. If a node blocks for longer, its peers consider it dead."""
MEMORY_BYTES = 16 << 20
ABORTED = b"ERR the script was aborted"
"""The error that the script itself sees. Its client gets the cause."""
REDIS_VERSION = "7.0.15"
LEVELS: dict[float, int] = {0: logging.DEBUG, 1: logging.DEBUG, 2: logging.INFO, 3: logging.WARNING}

Call = Callable[[Sequence[bytes]], Reply]
"""Executes a command for a script. The script can catch a CommandError, unless it is about a limit."""


class Interpreter:
    """Runs one script at a time."""

    def __init__(self) -> None:
        self._lua = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=_no_attributes,
            max_memory=MEMORY_BYTES,
        )
        self._call: Call = _no_call
        self._fatal_error: BaseException | None = None
        self._until_s = 0.0
        self.out_of_memory = False
        """Whether the interpreter ran out of memory and must be replaced."""
        self._type_of = lua51.lua_type
        self._null = self._lua.eval("newproxy()")
        self._load = self._lua.eval("loadstring")
        host_api = {
            b"lift_memory_limit": lambda: self._lua.set_max_memory(0),
            b"restore_memory_limit": self._restore_memory_limit,
            b"call": self._call_command,
            b"timed_out": self._timed_out,
            b"over_limit": lambda text: self._exceed_limit(text.decode()),
            b"out_of_memory": self._exceed_memory,
            b"aborted": ABORTED,
            b"max_arguments_bytes": 2 * MEMORY_BYTES,
            b"sha1hex": lambda text: hashlib.sha1(text).hexdigest().encode(),
            b"log": _log,
            b"encode_json": self._encode_json,
            b"decode_json": self._decode_json,
            b"null": self._null,
            b"redis_version": REDIS_VERSION.encode(),
        }
        source = resources.files(__package__).joinpath("sandbox.lua").read_bytes()
        self._run = self._load(source, b"@sandbox.lua")(self._lua.table_from(host_api))

    def compile(self, text: bytes) -> Any:
        """Compile a script for `run`. Raise CommandError if it is not valid Lua."""
        if text.startswith(b"\x1b"):       # bytecode could escape the sandbox
            raise CommandError(
                "ERR Error compiling script (new function): user_script:1: unexpected symbol near 'char(27)'"
            )
        compiled = self._load(text, b"@user_script")
        if isinstance(compiled, tuple):
            raise CommandError(
                f"ERR Error compiling script (new function): {compiled[1].decode(errors='surrogateescape')}"
            )
        return compiled

    def run(
        self, script: Any, keys: Sequence[bytes], arguments: Sequence[bytes], call: Call
    ) -> tuple[Reply, int | None]:
        """Run a script. Return (reply, None), or (error, line number) with 0 for an unknown line.

        The error is LimitExceeded if the script exceeded a limit, even if the script caught that error.
        """
        self._call, self._fatal_error = call, None
        self._until_s = time.thread_time() + MAX_SCRIPT_S
        self._lua.set_max_memory(0)         # for the arguments; the sandbox restores the limit
        try:
            ok, reply = self._run(script, self._lua.table_from(keys), self._lua.table_from(arguments))
        finally:
            self._call = _no_call
            self._lua.set_max_memory(MEMORY_BYTES)
        if not ok and isinstance(reply, bytes):       # out of memory, so the error handler could not run
            self._exceed_memory()
        if isinstance(self._fatal_error, LimitExceeded):
            return self._fatal_error, 0 if ok or isinstance(reply, bytes) else int(reply[b"line"])
        if self._fatal_error is not None:
            raise self._fatal_error
        if ok:
            return _to_reply(reply, ReplyBudget()), None
        return CommandError(reply[b"text"].decode(errors="surrogateescape")), int(reply[b"line"])

    def _exceed_limit(self, text: str) -> None:
        """Make the script fail and roll back, whatever it does next."""
        self._fatal_error = self._fatal_error or LimitExceeded(text)

    def _exceed_memory(self) -> None:
        self.out_of_memory = True
        self._exceed_limit(f"ERR not enough memory: a script can use at most {MEMORY_BYTES >> 20} MiB")

    def _restore_memory_limit(self) -> None:
        self._lua.set_max_memory(MEMORY_BYTES)
        if self._is_memory_full():
            self._exceed_memory()

    def _is_memory_full(self) -> bool:
        return (self._lua.get_memory_used() or 0) > MEMORY_BYTES

    def _timed_out(self) -> bool:
        """Return whether the script has exceeded its time limit, and record that."""
        if time.thread_time() <= self._until_s:
            return False
        self._exceed_limit(f"ERR the script ran for more than {MAX_SCRIPT_S * 1000:.0f} ms and was aborted")
        return True

    def _call_command(self, *arguments: bytes) -> tuple[bytes | None, Any]:
        """Execute `redis.call`. Return the Lua field for the reply (`ok`, `err` or None) and the reply."""
        if self._fatal_error is None:
            try:
                match self._call(arguments):
                    case None:
                        return None, False
                    case SimpleString() as status:
                        return b"ok", status.encode()
                    case bytes() | int() as reply:
                        return None, reply
                    case reply:
                        return None, self._lua.table_from(
                            False if each is None else each for each in reply  # type: ignore[union-attr]
                        )
            except (LimitExceeded, StorageLimitError) as error:
                self._exceed_limit(str(error))
            except CommandError as error:
                return b"err", str(error).encode(errors="surrogateescape")
            except Exception as error:
                self._fatal_error = error     # the script cannot recover from this: all its later commands are dropped
        return b"err", ABORTED

    # -- cjson -------------------------------------------------------------------------------------------------------

    def _encode_json(self, value: Any) -> tuple[bool, bytes]:
        try:
            plain = self._from_lua(value, ReplyBudget(MEMORY_BYTES))
            text = json.dumps(plain, ensure_ascii=False, separators=(",", ":"), allow_nan=False)
        except LimitExceeded:
            self._exceed_limit(f"ERR Cannot serialise more than {MEMORY_BYTES >> 20} MiB")
            return False, ABORTED
        except (ValueError, RecursionError) as error:
            return False, f"Cannot serialise {error}".encode()
        return True, text.replace("/", "\\/").replace("\x7f", "\\u007f").encode(errors="surrogateescape")

    def _from_lua(self, value: Any, budget: ReplyBudget) -> Any:
        """Convert a Lua value to a Python value that `json` encodes as cjson would."""
        if isinstance(value, bytes):
            return value.decode(errors="surrogateescape")
        if isinstance(value, float):
            return float(f"{value:.14g}")
        kind = self._type_of(value)
        if kind in (None, "userdata"):      # lupa has converted all other types except tables and functions
            return None if kind else value
        if kind != "table":
            raise ValueError(f"{kind}: type not supported")
        if self._timed_out():      # tables that share tables can take exponential time
            raise ValueError("table: the script timed out")
        items = {}
        for name, item in value.items():            # each reference to a Lua string is copied here
            budget.spend(sum(len(part) for part in (name, item) if isinstance(part, bytes)))
            items[name] = item
        if items and all(isinstance(name, int) and name > 0 for name in items):
            if max(items) > max(10, 2 * len(items)):
                raise ValueError("table: excessively sparse array")
            return [self._from_lua(items.get(index), budget) for index in range(1, max(items) + 1)]
        names = [name if isinstance(name, bytes) else b"%.14g" % name for name in items]
        return {
            name.decode(errors="surrogateescape"): self._from_lua(item, budget)
            for name, item in zip(names, items.values(), strict=True)
        }

    def _decode_json(self, text: bytes) -> tuple[bool, Any]:
        try:
            return True, self._to_lua(json.loads(text.decode(errors="surrogateescape")))
        except MemoryError:
            self._exceed_memory()
            return False, ABORTED
        except (ValueError, OverflowError, RecursionError) as error:
            return False, str(error).encode()

    def _to_lua(self, value: Any) -> Any:
        if isinstance(value, (list, dict)) and self._is_memory_full():
            raise MemoryError
        match value:
            case None:
                return self._null
            case str():
                return value.encode(errors="surrogateescape")
            case list():
                return self._lua.table_from(self._to_lua(item) for item in value)
            case dict():
                return self._lua.table_from({self._to_lua(name): self._to_lua(item) for name, item in value.items()})
            case bool():
                return value
        return float(value)     # all Lua 5.1 numbers are floats


def _to_reply(value: Any, budget: ReplyBudget) -> Reply:
    """Convert a script's result, as normalized by `sandbox.lua`, to a reply."""
    budget.spend(len(value) if isinstance(value, bytes) else 0)     # each reference to a Lua string is copied here
    if value is False:
        return None
    if isinstance(value, float):
        return int(value) if abs(value) < 1 << 63 else -(1 << 63)       # as the cast in C does
    if isinstance(value, (int, bytes)):
        return value
    if (text := value[b"err"]) is not None:
        budget.spend(len(text))
        return CommandError(text.decode(errors="surrogateescape"))
    if (text := value[b"ok"]) is not None:
        budget.spend(len(text))
        return SimpleString(text.decode(errors="surrogateescape"))
    return [_to_reply(value[index], budget) for index in range(1, len(value) + 1)]


def _no_attributes(of: object, name: object, setting: bool) -> Any:
    raise AttributeError("scripts cannot access attributes of Python objects")


def _no_call(arguments: Sequence[bytes]) -> Reply:
    raise AssertionError("no script is running")


def _log(level: float, text: bytes) -> bool:
    """Write a line to the node's log. Return False if the level is invalid."""
    if level not in LEVELS:
        return False
    log.log(LEVELS[level], "Lua script: %s", text.decode(errors="replace"))
    return True
