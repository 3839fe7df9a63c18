"""Keeps the garbage collector away from the objects that a process creates while it starts."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def permanent_objects() -> Iterator[None]:
    """Exempt all objects that exist after the block from collections, including the one at exit. It is for imports."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
