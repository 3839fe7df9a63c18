"""Keeps threads from reserving memory that they never use.

`ulimit -d` and `ulimit -v` count it. By default, each of a node's 13 to 25 threads has a stack of 8 MiB, and a heap of
its own that never shrinks.
"""

import ctypes
import os

STACK_BYTES = 1 << 20

_ARENA_MAX = -8
"""A parameter of mallopt(3)."""


def minimize() -> None:
    """Give all later threads, including those of libraries, small stacks and one shared heap."""
    libc = ctypes.CDLL(None)
    attributes = (ctypes.c_long * 16)()     # larger than pthread_attr_t on any platform
    error = (
        libc.pthread_attr_init(attributes)
        or libc.pthread_attr_setstacksize(attributes, ctypes.c_size_t(STACK_BYTES))
        or libc.pthread_setattr_default_np(attributes)
        or libc.pthread_attr_destroy(attributes)
    )
    if error:
        raise OSError(error, f"cannot set the stack size of threads: {os.strerror(error)}")
    os.environ.setdefault("UV_THREADPOOL_SIZE", "1")    # libuv sizes these stacks itself; the threads resolve names
    if hasattr(libc, "mallopt"):
        libc.mallopt(_ARENA_MAX, 1)
