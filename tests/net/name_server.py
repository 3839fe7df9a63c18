"""A stand-in for name resolution."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

PATIENT_S = 60.0


class Server:
    """A name server that answers what it is told to, and counts the questions."""

    def __init__(self) -> None:
        self.table: dict[str, list[str]] = {}
        self.asked: list[str] = []
        self._answers = threading.Event()
        self._answers.set()

    def lookup(self, host: str) -> list[str]:
        self.asked.append(host)
        assert self._answers.wait(PATIENT_S)
        try:
            return self.table[host]
        except KeyError:
            raise OSError(f"no such name: {host}") from None

    @contextmanager
    def silent(self) -> Iterator[None]:
        self._answers.clear()
        try:
            yield
        finally:
            self._answers.set()
