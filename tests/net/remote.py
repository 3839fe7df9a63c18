"""An address that is not loopback, in a network namespace from which nothing leaves."""

import os
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from tests.e2e.shell import MAY_HAVE_NONE

REMOTE = "10.0.0.11"

needs_namespace = pytest.mark.skipif(
    not (MAY_HAVE_NONE and shutil.which("ip")), reason="a network namespace needs root and iproute2"
)


@contextmanager
def isolated_network():
    """Move this thread, and the threads and processes that it starts, to a network with loopback and REMOTE."""
    with open("/proc/thread-self/ns/net") as before:
        os.unshare(os.CLONE_NEWNET)
        try:
            subprocess.run(f"ip link set lo up && ip address add {REMOTE}/32 dev lo", shell=True, check=True)
            yield
        finally:
            os.setns(before, os.CLONE_NEWNET)
