"""A Lua interpreter for scripts: what Python does for them, and what bounds them. `sandbox.lua` is its other half."""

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

log = logging.getLogger(__name__)

MAX_SCRIPT_S = 0.05
"""Processor time. A node that does nothing else for longer is taken for dead by the others."""
MEMORY_BYTES = 16 << 20
REDIS_VERSION = "7.0.15"
LEVELS: dict[float, int] = {0: logging.DEBUG, 1: logging.DEBUG, 2: logging.INFO, 3: logging.WARNING}

Call = Callable[[Sequence[bytes]], Reply]
"""Does a command for a script. Refused is what the script can catch; any other exception ends it."""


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
        """Whether it has no memory left: another one has to take its place."""
        self._type_of = lua51.lua_type
        self._null = self._lua.eval("newproxy()")
        self._load = self._lua.eval("loadstring")
        host_api = {
            b"call": self._call_command,
            b"is_late": lambda: time.thread_time() > self._until_s,
            b"too_long": f"ERR the script ran for more than {MAX_SCRIPT_S * 1000:.0f} ms and was aborted".encode(),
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
        """What `run` takes. Refused if it is no Lua."""
        if text.startswith(b"\x1b"):       # compiled code could do anything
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
        """A script's answer and None, or its error and the line where that was, 0 if it was in none."""
        self._call, self._fatal_error = call, None
        self._until_s = time.thread_time() + MAX_SCRIPT_S
        try:
            ok, reply = self._run(script, self._lua.table_from(keys), self._lua.table_from(arguments))
        finally:
            self._call = _no_call
        if self._fatal_error is not None:
            raise self._fatal_error
        if ok:
            return _to_reply(reply, ReplyBudget()), None
        if isinstance(reply, bytes):       # then there was none left to say where
            self.out_of_memory = True
            return CommandError(f"ERR {reply.decode()}"), 0
        return CommandError(reply[b"text"].decode(errors="surrogateescape")), int(reply[b"line"])

    def _call_command(self, *arguments: bytes) -> tuple[bytes | None, Any]:
        """A command within a script: the field that its answer has in Lua, and the answer."""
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
            except LimitExceeded as error:
                self._fatal_error = error
            except CommandError as refusal:
                return b"err", str(refusal).encode(errors="surrogateescape")
            except Exception as error:
                self._fatal_error = error     # the script cannot catch this one, because all it does from now on is dropped
        return b"err", b"ERR the script was aborted"

    # -- cjson -------------------------------------------------------------------------------------------------------

    def _encode_json(self, value: Any) -> tuple[bool, bytes]:
        try:
            plain = self._from_lua(value, ReplyBudget(MEMORY_BYTES))
            text = json.dumps(plain, ensure_ascii=False, separators=(",", ":"), allow_nan=False)
        except LimitExceeded:
            return False, f"Cannot serialise more than {MEMORY_BYTES >> 20} MiB".encode()
        except (ValueError, RecursionError) as error:
            return False, f"Cannot serialise {error}".encode()
        return True, text.replace("/", "\\/").replace("\x7f", "\\u007f").encode(errors="surrogateescape")

    def _from_lua(self, value: Any, budget: ReplyBudget) -> Any:
        """A Lua value as one of Python's, of which `json` makes the same text as cjson."""
        if isinstance(value, bytes):
            return value.decode(errors="surrogateescape")
        if isinstance(value, float):
            return float(f"{value:.14g}")
        kind = self._type_of(value)
        if kind in (None, "userdata"):      # of Lua's values, only tables and functions are still theirs here
            return None if kind else value
        if kind != "table":
            raise ValueError(f"{kind}: type not supported")
        if time.thread_time() > self._until_s:      # tables that share tables can take exponential time
            raise ValueError("table: the script timed out")
        items = {}
        for name, item in value.items():            # each use of a Lua string becomes a copy here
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
        except (ValueError, OverflowError, RecursionError) as error:
            return False, str(error).encode()

    def _to_lua(self, value: Any) -> Any:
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
        return float(value)     # all numbers are such


def _to_reply(value: Any, budget: ReplyBudget) -> Reply:
    """What a script has answered, out of the plain tables that `sandbox.lua` makes."""
    budget.spend(len(value) if isinstance(value, bytes) else 0)     # each use of a Lua string becomes a copy here
    if value is False:
        return None
    if isinstance(value, float):
        return int(value) if abs(value) < 1 << 63 else -(1 << 63)       # as C does it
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
    """Write a line into the node's log. False if there is no such level."""
    if level not in LEVELS:
        return False
    log.log(LEVELS[level], "Lua script: %s", text.decode(errors="replace"))
    return True
