"""Shows the progress of an offline command on standard error, one stage at a time."""

import contextlib
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial

import click

from fastkv.cli.output import ProgressCallback, progress_bar

LINE_INTERVAL_S = 10.0

Stage = Callable[[str], contextlib.AbstractContextManager[ProgressCallback]]
"""Shows a stage by its name, for the duration of a block."""


def show_stages(*, quiet: bool) -> Stage:
    """Return a `Stage` that shows a bar on a terminal. Elsewhere, as in a job's log, a long stage prints lines."""
    return partial(progress_bar, quiet=quiet) if quiet or sys.stderr.isatty() else _print_lines


@contextlib.contextmanager
def _print_lines(name: str) -> Iterator[ProgressCallback]:
    """Print the stage's position at intervals. A thread does this, because a stage may be a single long call."""
    position, finished = "in progress", threading.Event()

    def update(done: int, total: int | None) -> None:
        nonlocal position
        if total:
            position = f"{100 * done // total}%"

    def print_until_finished() -> None:
        while not finished.wait(LINE_INTERVAL_S):
            click.echo(f"{name}: {position}", err=True)

    thread = threading.Thread(target=print_until_finished, name="progress")
    thread.start()
    try:
        yield update
    finally:
        finished.set()
        thread.join()
