"""Table cells and the `--watch` option of the `inspect` commands."""

import sys
import time
from collections.abc import Callable, Mapping
from typing import Any

import click

from fastkv.cli.options import Seconds
from fastkv.cli.output import Exit, escape_bytes

MAX_VALUE_WIDTH = 60
"""The maximum number of characters of a value in a table."""

watch_option = click.option(
    "--watch", "every_s", type=Seconds(min=0.1), metavar="SECONDS",
    help="Refresh at this interval until Ctrl-C.",
)  # fmt: skip


def shortened(text: str) -> str:
    """Truncate a value for a table cell."""
    return text if len(text) <= MAX_VALUE_WIDTH else f"{text[:MAX_VALUE_WIDTH - 1]}…"


def text_of(fields: Mapping[str, Any], name: str) -> str:
    """Return a field from `output.as_fields` as one line of text, or an empty string if it is absent."""
    if name in fields:
        return escape_bytes(str(fields[name]).encode())
    return f"base64:{fields[f'{name}_base64']}" if f"{name}_base64" in fields else ""


def run_or_repeat(show_once: Callable[[], Exit], every_s: float | None) -> None:
    """Call `show_once` and exit with its status. With `every_s`, clear the screen and repeat until Ctrl-C."""
    while True:
        if every_s is not None and sys.stdout.isatty():
            click.clear()
        status = show_once()
        if every_s is None:
            sys.exit(status)
        sys.stdout.flush()
        try:
            time.sleep(every_s)
        except KeyboardInterrupt:
            sys.exit(status)
