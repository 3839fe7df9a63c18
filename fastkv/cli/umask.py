"""The umask of the `fastkv` command, which makes every file 0600 and every directory 0700, whichever code creates it.

Only the console script sets it, because a library must not change the umask of an application.
"""

import os

PRIVATE = 0o077
UNCHANGED = -1
"""The default of `subprocess.Popen`."""

_inherited = UNCHANGED


def restrict() -> None:
    """Make the files that this process and its children create private. Call it once."""
    global _inherited
    _inherited = os.umask(PRIVATE)


def inherited() -> int:
    """Return the `umask` argument of `subprocess.Popen` for a user's command."""
    return _inherited


def restore() -> None:
    """Return to the user's umask, for a command whose files are meant for other users."""
    if _inherited != UNCHANGED:
        os.umask(_inherited)
