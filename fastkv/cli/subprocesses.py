"""Commands that a command runs: what they are told in their environment, and how both end together."""

from __future__ import annotations

import base64
import contextlib
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from types import FrameType

LONGEST_BYTES = 96_000
"""What may stand in a variable. Linux starts no command with one of 128 KiB, and base64 needs a third more."""

Variables = Mapping[str, str | None]
"""What a command finds in its environment. None: not even if we have found it in ours."""


class Terminated(KeyboardInterrupt):
    """SIGTERM, which ends what is under way as Ctrl-C does."""


@contextlib.contextmanager
def until_stopped() -> Iterator[None]:
    """Let Ctrl-C and SIGTERM end the block, and go on behind it."""

    def stop(_number: int, _frame: FrameType | None) -> None:
        raise Terminated

    before = signal.signal(signal.SIGTERM, stop)
    try:
        with contextlib.suppress(KeyboardInterrupt):
            yield
    finally:
        signal.signal(signal.SIGTERM, before)


def variables(name: str, data: bytes) -> Variables:
    """`name` with a text, or `name_BASE64` with bytes that are none, as in JSON. Neither with what is too long."""
    found: dict[str, str | None] = {name: None, f"{name}_BASE64": None}
    if len(data) <= LONGEST_BYTES:
        try:
            found[name] = data.replace(b"\0", b"\xff").decode()    # no variable can have a zero byte
        except UnicodeDecodeError:
            found[f"{name}_BASE64"] = base64.b64encode(data).decode()
    return found


def environment(told: Variables) -> dict[str, str]:
    """Our own environment, and what a command is told."""
    return {name: text for name, text in {**os.environ, **told}.items() if text is not None}


def run(command: Sequence[str], told: Variables, content: bytes) -> int:
    """Run a command to its end, with `content` as its standard input. Returns its exit status as a shell has it.

    If we are to stop meanwhile, so is the command, and we wait for it; it is killed if we are told once more.
    """
    with tempfile.TemporaryFile() as file:
        file.write(content)
        file.seek(0)
        child = subprocess.Popen(command, stdin=file, env=environment(told))
    try:
        try:
            status = child.wait()
        except KeyboardInterrupt as stop:
            if isinstance(stop, Terminated):    # of Ctrl-C, the terminal has told the command as well
                child.terminate()
            child.wait()
            raise
    finally:
        if child.poll() is None:
            child.kill()
            child.wait()
    return status if status >= 0 else 128 - status
