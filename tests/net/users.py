"""Lets a test that runs as root open sockets as another local user."""

import os
from contextlib import contextmanager

ROOT, OTHER = 0, 65534


@contextmanager
def as_user(uid):
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(ROOT)
