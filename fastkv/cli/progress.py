"""A progress bar on standard error, for commands that take a while."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator

ProgressCallback = Callable[[int, int | None], None]
"""Takes the amount done and the total, which is None if unknown."""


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
