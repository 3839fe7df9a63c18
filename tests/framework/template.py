"""A process that imports modules once, and forks for each request of `launcher.py`.

    python template.py SOCKET MODULE... PADDING

It exits when the socket closes. Each fork makes room for its own command line by overwriting PADDING.
"""

import ctypes
import fcntl
import gc
import importlib
import json
import os
import runpy
import socket
import sys
import threading
import time

MAX_REQUEST_BYTES = 128 << 10
MAX_DESCRIPTORS = 64
ARGUMENTS_FIELDS = slice(45, 47)
"""Where the command line starts and ends, counted from the field after the name in /proc/PID/stat."""


def import_modules(names: list[str]) -> None:
    gc.disable()
    for name in names:
        importlib.import_module(name)
    gc.freeze()     # a collection would copy the pages that the forks share
    gc.enable()
    assert len(os.listdir("/proc/self/task")) == threading.active_count() == 1, "an import has started a thread"


def fork_for_each_request(requests: socket.socket) -> tuple[dict, list[int]]:
    """Return the request and its descriptors in each fork. The fork's parent exits, so that the launcher adopts it."""
    while True:
        message, descriptors, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, MAX_DESCRIPTORS)
        if not message:
            os._exit(0)
        if (parent := os.fork()) == 0:
            parent = os.getpid()
            if os.fork():
                os._exit(0)
            while os.getppid() == parent:
                time.sleep(0.001)
            requests.close()
            return json.loads(message), descriptors
        os.waitpid(parent, 0)
        for descriptor in descriptors:
            os.close(descriptor)


def become(request: dict, descriptors: list[int]) -> None:
    """Give this process all that exec would have. The first descriptor receives its ID afterwards."""
    report, *passed = (fcntl.fcntl(each, fcntl.F_DUPFD, max(request["descriptors"]) + 1) for each in descriptors)
    for descriptor in descriptors:
        os.close(descriptor)
    for descriptor, number in zip(passed, request["descriptors"], strict=True):
        os.dup2(descriptor, number)
        os.close(descriptor)
    # Python has noted whether the old one can seek. `fastkv` reopens the other two streams itself.
    encoding, errors = sys.stdin.encoding, sys.stdin.errors
    sys.stdin = sys.__stdin__ = open(0, encoding=encoding, errors=errors, newline="\n", closefd=False)  # noqa: SIM115
    if request["has_own_session"]:
        os.setsid()
    if request["process_group"] >= 0:
        os.setpgid(0, request["process_group"])
    os.chdir(request["directory"])
    os.umask(request["umask"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.path[:0] = request["search_path"]
    sys.orig_argv, sys.argv = request["command"], request["arguments"]
    show_command(request["command"])
    os.write(report, b"%d" % os.getpid())
    os.close(report)


def show_command(words: list[str]) -> None:
    """Replace the content of /proc/PID/cmdline."""
    with open("/proc/self/stat", "rb") as stat:
        start, end = map(int, stat.read().rpartition(b")")[2].split()[ARGUMENTS_FIELDS])
    line = b"\0".join(map(os.fsencode, words))
    assert len(line) < end - start
    ctypes.memmove(start, line.ljust(end - start, b"\0"), end - start)


if __name__ == "__main__":
    import_modules(sys.argv[2:-1])
    become(*fork_for_each_request(socket.socket(fileno=int(sys.argv[1]))))
    if sys.argv[0] == "fastkv":
        runpy.run_module("fastkv", run_name="__main__", alter_sys=True)
    else:
        runpy.run_path(sys.argv[0], run_name="__main__")
