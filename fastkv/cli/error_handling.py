"""How a command ends if a file, the output or the terminal fails: with one line, never with a traceback.

A bug keeps its traceback. What a user, a file, a disk or a closed pipe can cause gets a sentence and an exit status,
and with `--json` a document, wrong usage too.
"""

from __future__ import annotations

import codecs
import contextlib
import errno
import os
import re
import sys
from collections.abc import Callable
from typing import NoReturn, TextIO

import click

from fastkv.cli.output import Exit, escaped, say_error
from fastkv.redaction import HIDDEN, redact

STANDARD_ERROR = 2
ESCAPED = "fastkv-escaped"
NOT_WRITTEN = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO})
"""What a write can fail with because of where it goes."""


def prepare_streams() -> None:
    """Make sure that the process can read its input and write its output.

    A closed one is filled with /dev/null: the next socket would take its number, and libuv ends a process that closes
    such a one. Letters that the terminal's encoding does not have appear as escapes. Output has a buffer even under
    PYTHONUNBUFFERED, which container images set: without one, Python loses the rest of what a disk takes in part.
    """
    while (descriptor := os.open(os.devnull, os.O_WRONLY)) <= STANDARD_ERROR:
        pass
    os.close(descriptor)
    codecs.register_error(ESCAPED, escaped)
    if sys.stdin is None:  # closed: reading it is an error, and asking whether it is a terminal is none
        sys.stdin = open(0, closefd=False)  # noqa: SIM115 -- for good
    sys.stdout = _writer(1, sys.stdout)
    sys.stderr = _writer(STANDARD_ERROR, sys.stderr)


def _writer(descriptor: int, before: TextIO | None) -> TextIO:
    encoding = None if before is None else before.encoding
    return open(descriptor, "w", buffering=1, encoding=encoding, errors=ESCAPED, closefd=False)


def ended(run: Callable[[], object], *, as_json: bool) -> NoReturn:
    """Run a command that leaves errors of usage to its caller, and end with the status that stands for its outcome."""
    try:
        status = _status_of(run, as_json)
        sys.stdout.flush()
    except OSError as error:
        status = _told(error, as_json)
    sys.exit(status)


def _status_of(run: Callable[[], object], as_json: bool) -> str | int | None:
    try:
        returned = run()
    except SystemExit as end:
        return end.code
    except click.Abort:
        click.echo("Aborted!", err=True)
        return Exit.FAILED
    except click.ClickException as raised:
        error = _without_secrets(raised)
        if as_json:
            say_error(error.format_message(), "WRONG_USAGE", as_json=True)
        else:
            error.show()
        return error.exit_code
    return returned if isinstance(returned, int) else Exit.DONE


def _without_secrets(error: click.ClickException) -> click.ClickException:
    """Return the error without secrets: click quotes the arguments that it rejects."""
    message = redact(error.format_message())
    context = getattr(error, "ctx", None)
    if context is not None and context.find_root().invoked_subcommand in ("user", "token"):
        # As in `user set bob --password PASSWORD`. A password that begins with a dash looks like an option.
        message = re.sub(r"(?s)(extra arguments? )\(.*", rf"\1({HIDDEN})", message)
        if isinstance(error, click.NoSuchOption) and not error.possibilities:
            message = "No such option. A password is read from the terminal or from standard input."
    if message == error.format_message():
        return error
    return click.UsageError(message, context) if isinstance(error, click.UsageError) else click.ClickException(message)


def _told(error: OSError, as_json: bool) -> Exit:
    """Say what was wrong with a file or with the output. Any other error of the system is a bug."""
    if error.filename is not None:
        say_error(f"{os.fsdecode(error.filename)}: {error.strerror}", "FAILED", as_json=as_json)
        return Exit.FAILED
    if error.errno not in NOT_WRITTEN and error.errno != errno.EPIPE:
        raise error
    abandon_output()
    if error.errno != errno.EPIPE:  # `fastkv scan | head` needs no message
        with contextlib.suppress(OSError):
            say_error(f"cannot write the output: {error.strerror}", "FAILED")
    return Exit.FAILED


def abandon_output() -> None:
    """Let what is left in the output's buffer go nowhere: it would fail once more when the interpreter ends."""
    with contextlib.suppress(OSError):
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
