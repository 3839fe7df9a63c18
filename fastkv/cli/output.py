"""Command output: exit statuses, errors with hints, JSON, tables and progress bars."""

import base64
import contextlib
import enum
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NoReturn

import click
import orjson

from fastkv.cli.hints import hint_for
from fastkv.codec import escape
from fastkv.codec import escape_bytes as escape_bytes
from fastkv.errors import ConfigError, FastKVError, OutcomeUnknown, Overloaded, RequestError, Timeout, Unavailable
from fastkv.support.redaction import redact

COLUMN_GAP = "  "
COVERED_SHARD = "fastkv.covered_shard"
"""The key under which `shard_choice` stores a shard's name in click's context."""
ProgressCallback = Callable[[int, int | None], None]
"""Takes the amount done and the total, which is None if unknown."""


class Exit(enum.IntEnum):
    """The exit statuses of commands."""

    DONE = 0
    FAILED = 1
    USAGE = 2
    NOT_FOUND = 3
    UNREACHABLE = 4
    """No leader, or no reachable node. A write that fails with this status was definitely not applied."""
    UNKNOWN = 5
    """A write may or may not have been applied."""


def exit_status_for(error: FastKVError) -> Exit:
    """Return the exit status for an error."""
    if isinstance(error, OutcomeUnknown):
        return Exit.UNKNOWN
    if isinstance(error, (Unavailable, Timeout, Overloaded)):
        return Exit.UNREACHABLE
    return Exit.USAGE if isinstance(error, (ConfigError, RequestError)) else Exit.FAILED


def covered_shard() -> str:
    """Return the name of the one shard that the output is about, or an empty string."""
    context = click.get_current_context(silent=True)
    return str(context.meta.get(COVERED_SHARD, "")) if context else ""


def print_json(value: Any) -> None:
    """Print a JSON document on one line, in UTF-8 regardless of the terminal's encoding, with the shard it covers."""
    if isinstance(value, dict) and (shard := covered_shard()):
        value = {"shard": shard, **value}
    click.echo(orjson.dumps(value))


def fail(message: str, code: str, status: Exit, *, as_json: bool = False, **more: Any) -> NoReturn:
    """Print an error and exit with `status`."""
    print_error(message, code, as_json=as_json, **more)
    sys.exit(status)


def print_error(message: str, code: str, *, as_json: bool = False, **more: Any) -> None:
    """Print an error and its hint, if any: as text on stderr, or as JSON on stdout."""
    hint = hint_for(code)
    message = redact(message).encode(errors="backslashreplace").decode()  # arguments may not be valid UTF-8
    if as_json:
        print_json({"error": message, "code": code, **({"hint": hint} if hint else {}), **more})
        return
    click.echo(f"{click.style('error:', fg='red', bold=True)} {message}", err=True)
    if hint:
        click.echo(f"{click.style('hint:', bold=True)} {hint}", err=True)


@contextlib.contextmanager
def exit_on_error(*, as_json: bool = False) -> Iterator[None]:
    """Print a FastKVError raised in the block and exit with its status. Other exceptions propagate."""
    try:
        yield
    except FastKVError as error:
        revision = getattr(error, "revision", None)
        more = {} if revision is None else {"revision": revision}
        fail(str(error), error.code, exit_status_for(error), as_json=as_json, **more)


def argument_bytes(text: str) -> bytes:
    """Return the exact bytes that the shell passed for an argument."""
    return os.fsencode(text)


def escape_for_terminal(data: bytes) -> str:
    """Decode bytes for a terminal, escaping all unprintable characters except newlines and tabs."""
    text = data.decode(errors="surrogateescape")
    return "".join(c if c.isprintable() or c in "\n\t" else escape(c) for c in text)


def escape_unencodable(error: UnicodeError) -> tuple[str, int]:
    """Escape characters that an encoding cannot represent. This is a handler for `codecs.register_error`."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    return "".join(map(escape, error.object[error.start : error.end])), error.end


def on_terminal() -> bool:
    """Return whether standard output is a terminal."""
    return sys.stdout.isatty()


def as_fields(name: str, data: bytes) -> dict[str, str]:
    """Return `{name: text}`, or `{name_base64: …}` if the bytes are not UTF-8, as the HTTP API does."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def format_size(nbytes: int) -> str:
    """Format a size in binary units."""
    for unit, shift in ("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10):
        if nbytes >> shift:
            return f"{nbytes / (1 << shift):.1f} {unit}"
    return f"{nbytes} B"


def warn(message: str) -> None:
    """Print a warning on standard error."""
    click.echo(f"warning: {message}", err=True)


def warn_of_missing(response: dict[str, Any]) -> None:
    """Name the members that have not answered a request for the whole cluster."""
    if response["missing"]:
        click.echo(f"warning: no answer from {', '.join(response['missing'])}", err=True)


def print_table(headings: Sequence[str], rows: Iterable[tuple[Sequence[str], str | None]]) -> None:
    """Print a table. Each row is a pair of its cells and its style, which may be None.

    Cells are never truncated or interpreted as markup, because a truncated number would be misread. The terminal wraps
    lines that are too wide.
    """
    from rich.cells import cell_len
    from rich.console import Console
    from rich.text import Text

    lines = [(headings, "bold"), *rows]
    widths = [max(map(cell_len, column)) for column in zip(*(cells for cells, _ in lines), strict=True)]
    console = Console(highlight=False, soft_wrap=True)
    for cells, style in lines:
        padded = [cell + " " * (width - cell_len(cell)) for cell, width in zip(cells, widths, strict=True)]
        console.print(Text(COLUMN_GAP.join(padded).rstrip(), style=style or ""))


@contextlib.contextmanager
def progress_bar(what: str, *, quiet: bool) -> Iterator[ProgressCallback]:
    """Show a progress bar if stderr is a terminal, and yield a callback that sets its absolute position."""
    if quiet or not sys.stderr.isatty():
        yield lambda done, total: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn

    columns = (TextColumn("{task.description}"), BarColumn(), TaskProgressColumn(), TimeRemainingColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as bar:
        task = bar.add_task(what, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total)
