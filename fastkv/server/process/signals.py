"""The signals that trigger a graceful shutdown, and the handling of SIGHUP.

With a terminal, SIGHUP means that the terminal was closed, and the user expects the process to exit. Without one,
SIGHUP conventionally requests a reload. There is nothing to reload, because logs go to stderr and `fastkv config set`
changes settings. So the signal is ignored instead of stopping a node by mistake.
"""

import os
import signal


def ignore_sighup_without_terminal() -> None:
    """Ignore SIGHUP unless the process has a controlling terminal. Call this before any slow startup step."""
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY))
    except OSError:         # ENXIO: this process has no terminal
        signal.signal(signal.SIGHUP, signal.SIG_IGN)


def stop_signals() -> list[signal.Signals]:
    """Return the signals that stop the process. SIGHUP is omitted if it is ignored, as under nohup."""
    hangup = [] if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else [signal.SIGHUP]
    return [signal.SIGTERM, signal.SIGINT, *hangup]
