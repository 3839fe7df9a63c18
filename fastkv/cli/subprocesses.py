"""Child processes: their environment variables and their termination."""

import base64
import contextlib
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from types import FrameType

from fastkv.cli import umask

MAX_VARIABLE_BYTES = 96_000
"""The largest value passed in a variable. Linux rejects a variable of 128 KiB, and base64 adds a third."""

Variables = Mapping[str, str | None]
"""Environment variables for a child process. None removes an inherited variable."""


class Terminated(KeyboardInterrupt):
    """Raised on SIGTERM, so that it is handled like Ctrl-C."""


@contextlib.contextmanager
def until_stopped() -> Iterator[None]:
    """Leave the block on Ctrl-C or SIGTERM, and continue after it."""

    def stop(_number: int, _frame: FrameType | None) -> None:
        raise Terminated

    before = signal.signal(signal.SIGTERM, stop)
    try:
        with contextlib.suppress(KeyboardInterrupt):
            yield
    finally:
        signal.signal(signal.SIGTERM, before)


def encode_variable(name: str, data: bytes) -> Variables:
    """Encode bytes as the variable `name` if they are text, otherwise as `name_BASE64`. Set neither if too long."""
    found: dict[str, str | None] = {name: None, f"{name}_BASE64": None}
    if len(data) <= MAX_VARIABLE_BYTES:
        try:
            found[name] = data.replace(b"\0", b"\xff").decode()    # force base64: a variable cannot contain NUL
        except UnicodeDecodeError:
            found[f"{name}_BASE64"] = base64.b64encode(data).decode()
    return found


def environment(extra_env: Variables) -> dict[str, str]:
    """Return this process's environment with `extra_env` applied."""
    return {name: text for name, text in {**os.environ, **extra_env}.items() if text is not None}


def run(command: Sequence[str], extra_env: Variables, content: bytes) -> int:
    """Run a command with `content` as its standard input, and return its shell-style exit status.

    On Ctrl-C or SIGTERM, stop the command and wait for it. A second signal kills it.
    """
    child = None
    try:
        with tempfile.TemporaryFile() as file:
            file.write(content)
            file.seek(0)
            with _deferring_signals():      # an exception inside Popen would leave the command running
                child = subprocess.Popen(command, stdin=file, env=environment(extra_env), umask=umask.inherited())
        status = child.wait()
    except KeyboardInterrupt as stop:
        if child is not None:
            if isinstance(stop, Terminated):    # on Ctrl-C, the terminal has already signalled the child
                child.terminate()
            child.wait()
        raise
    finally:
        if child is not None and child.poll() is None:
            child.kill()
            child.wait()
    return status if status >= 0 else 128 - status


@contextlib.contextmanager
def _deferring_signals() -> Iterator[None]:
    """Run the handlers of Ctrl-C and SIGTERM only after the block. A signal mask would be inherited by children."""
    received: list[int] = []
    handled = [number for number in (signal.SIGINT, signal.SIGTERM) if callable(signal.getsignal(number))]
    before = {number: signal.signal(number, lambda arrived, _: received.append(arrived)) for number in handled}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        for arrived in received:
            signal.raise_signal(arrived)
