"""The output of commands: exit codes, errors with hints, JSON with `--json`, colour only on a terminal."""

from __future__ import annotations

import base64
import contextlib
import enum
import os
import sys
from collections.abc import Iterator
from typing import Any, NoReturn

import click

from fastkv.cli.hints import advice
from fastkv.cli.json_codec import dumps
from fastkv.codec import escape
from fastkv.codec import escape_bytes as escape_bytes
from fastkv.errors import ConfigError, FastKVError, OutcomeUnknown, Overloaded, RequestError, Timeout, Unavailable
from fastkv.redaction import redact


class Exit(enum.IntEnum):
    """What a command's exit status says."""

    DONE = 0
    FAILED = 1
    USAGE = 2
    NOT_FOUND = 3
    UNREACHABLE = 4
    """No leader, or no node that answers. A write that ends so was certainly not done."""
    UNKNOWN = 5
    """A write that may or may not have been done."""


def exit_for(error: FastKVError) -> Exit:
    """The exit status for an error."""
    if isinstance(error, OutcomeUnknown):
        return Exit.UNKNOWN
    if isinstance(error, (Unavailable, Timeout, Overloaded)):
        return Exit.UNREACHABLE
    return Exit.USAGE if isinstance(error, (ConfigError, RequestError)) else Exit.FAILED


def say_json(value: Any) -> None:
    """Print one JSON document on a line of its own, in UTF-8 whatever the terminal's encoding is."""
    click.echo(dumps(value))


def fail(message: str, code: str, status: Exit, *, as_json: bool = False, **more: Any) -> NoReturn:
    """End with an error and what to do about it: lines on stderr for a person, or a JSON document on stdout."""
    say_error(message, code, as_json=as_json, **more)
    sys.exit(status)


def say_error(message: str, code: str, *, as_json: bool = False, **more: Any) -> None:
    """Print an error, and a hint unless its own text says what to do."""
    hint = advice(code)
    message = redact(message).encode(errors="backslashreplace").decode()  # arguments may be no text at all
    if as_json:
        say_json({"error": message, "code": code, **({"hint": hint} if hint else {}), **more})
        return
    click.echo(f"{click.style('error:', fg='red', bold=True)} {message}", err=True)
    if hint:
        click.echo(f"{click.style('hint:', bold=True)} {hint}", err=True)


@contextlib.contextmanager
def reported(*, as_json: bool = False) -> Iterator[None]:
    """Turn fastkv's errors into an error line and an exit status. A bug keeps its traceback."""
    try:
        yield
    except FastKVError as error:
        revision = getattr(error, "revision", None)
        more = {} if revision is None else {"revision": revision}
        fail(str(error), error.code, exit_for(error), as_json=as_json, **more)


def argument_bytes(text: str) -> bytes:
    """A command-line argument as the bytes that the shell passed, whatever they are."""
    return os.fsencode(text)


def readable(data: bytes) -> str:
    """Bytes as text for a terminal: lines and tabs as they are, and nothing that would command the terminal."""
    text = data.decode(errors="surrogateescape")
    return "".join(c if c.isprintable() or c in "\n\t" else escape(c) for c in text)


def escaped(error: UnicodeError) -> tuple[str, int]:
    """The same escapes for what an encoding has no letters for; a handler for `codecs.register_error`."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    return "".join(map(escape, error.object[error.start : error.end])), error.end


def on_terminal() -> bool:
    """Whether a person reads the output, and no file or program."""
    return sys.stdout.isatty()


def as_fields(name: str, data: bytes) -> dict[str, str]:
    """`{name: text}`, or `{name_base64: …}` where the bytes are not UTF-8: as on the HTTP face."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}
