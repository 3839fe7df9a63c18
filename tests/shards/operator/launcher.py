"""`launcher.py N ARGUMENT...` runs `fastkv`, and kills it before its Nth step, or never if N is 0.

A step is a connection, a child process, or a change of a file's name. Each request of a shard command has its own
connection.
"""

import os
import signal
import sys
from itertools import count

from fastkv.cli import main

STEPS = {"socket.connect", "subprocess.Popen", "os.rename", "os.link", "os.remove"}


def kill_before(fatal_step: int) -> None:
    steps = count(1)

    def audit(event: str, _: object) -> None:
        if event in STEPS and next(steps) == fatal_step:
            os.kill(os.getpid(), signal.SIGKILL)

    sys.addaudithook(audit)


if __name__ == "__main__":
    kill_before(int(sys.argv.pop(1)))
    main()
