"""Converts usage, file and output errors to a one-line message and an exit status.

An error caused by the user, a file, a disk or a closed pipe is printed without a traceback, as JSON with `--json`. A
bug keeps its traceback.
"""

import codecs
import contextlib
import errno
import os
import re
import sys
from collections.abc import Callable
from typing import NoReturn, TextIO

import click

from fastkv.cli.output import Exit, escape_unencodable, print_error
from fastkv.support.redaction import HIDDEN, redact

STANDARD_ERROR = 2
ESCAPED = "fastkv-escaped"
WRITE_ERRNOS = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO})
"""Write errors that are caused by the output's destination."""


def prepare_streams() -> None:
    """Make the standard streams safe to use.

    A closed descriptor is opened on /dev/null. Otherwise the next socket would get its number, and libuv aborts a
    process that closes such a socket. Characters that the terminal cannot encode are escaped. Output is buffered even
    under PYTHONUNBUFFERED, which container images set, because unbuffered Python drops the remainder of a short write.
    """
    while (descriptor := os.open(os.devnull, os.O_WRONLY)) <= STANDARD_ERROR:
        pass
    os.close(descriptor)
    codecs.register_error(ESCAPED, escape_unencodable)
    if sys.stdin is None:  # closed: reads must fail, but isatty() must work
        sys.stdin = open(0, closefd=False)  # noqa: SIM115 -- for good
    sys.stdout = _writer(1, sys.stdout)
    sys.stderr = _writer(STANDARD_ERROR, sys.stderr)


def _writer(descriptor: int, before: TextIO | None) -> TextIO:
    encoding = None if before is None else before.encoding
    return open(descriptor, "w", buffering=1, encoding=encoding, errors=ESCAPED, closefd=False)


def run_and_exit(run: Callable[[], object], *, as_json: bool) -> NoReturn:
    """Call `run`, which raises usage errors instead of printing them, and exit with the resulting status."""
    try:
        status = _status_of(run, as_json)
        sys.stdout.flush()
    except OSError as error:
        status = _report_os_error(error, as_json)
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
            print_error(error.format_message(), "WRONG_USAGE", as_json=True)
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


def _report_os_error(error: OSError, as_json: bool) -> Exit:
    """Report a file or output error and return the exit status. Any other OSError is a bug and is re-raised."""
    if error.filename is not None:
        print_error(f"{os.fsdecode(error.filename)}: {error.strerror}", "FAILED", as_json=as_json)
        return Exit.FAILED
    if error.errno not in WRITE_ERRNOS and error.errno != errno.EPIPE:
        raise error
    discard_output()
    if error.errno != errno.EPIPE:  # `fastkv scan | head` needs no message
        with contextlib.suppress(OSError):
            print_error(f"cannot write the output: {error.strerror}", "FAILED")
    return Exit.FAILED


def discard_output() -> None:
    """Discard buffered output, because flushing it would fail again when the interpreter exits."""
    with contextlib.suppress(OSError):
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
