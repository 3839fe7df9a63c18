"""The signals that stop a process cleanly, and what SIGHUP means to it.

SIGHUP says that the terminal is closed, and whoever started a program there expects it to end. A program without a
terminal gets SIGHUP from people and tools that want it to read its files again. There is nothing to read again: logs go
to stderr, and settings are those of the start. So it is ignored there, rather than ending a node by mistake.
"""

from __future__ import annotations

import os
import signal


def ignore_sighup_without_terminal() -> None:
    """Ignore SIGHUP from now on, unless a terminal may send it. Before anything that takes long."""
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY))
    except OSError:         # ENXIO: this process has no terminal
        signal.signal(signal.SIGHUP, signal.SIG_IGN)


def stop_signals() -> list[signal.Signals]:
    """The signals to stop at. Without SIGHUP where it is ignored, as under nohup."""
    hangup = [] if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else [signal.SIGHUP]
    return [signal.SIGTERM, signal.SIGINT, *hangup]
