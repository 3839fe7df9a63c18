"""Parses strace output into timestamped system calls.

The tracer takes one timestamp before it lets the process enter a call, and another after the call returns but before
the process resumes. So if a call in one process causes a call in another on the same machine, the cause has the earlier
timestamps, regardless of scheduling.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

WRITES = ("pwritev",)
"""The calls that write the log. Zero-filling and the store use other calls."""
SYNCS = ("fdatasync", "fsync")
SENDS = ("sendto", "sendmsg", "write", "writev")
STRING_LIMIT_BYTES = 1 << 16

_BEGUN = re.compile(r"(\d+) +(\d+\.\d+) (\w+)\((.*) <unfinished \.\.\.>$")
_RESUMED = re.compile(r"(\d+) +(\d+\.\d+) <\.\.\. (\w+) resumed>(.*)\) += (-?\d+).*<(\d+\.\d+)>$")
_WHOLE = re.compile(r"(\d+) +(\d+\.\d+) (\w+)\((.*)\) += (-?\d+).*<(\d+\.\d+)>$")
_TEXT = re.compile(r'"((?:\\x[0-9a-f]{2})*)"')


@dataclass(frozen=True, slots=True)
class Call:
    """One system call that returned. Times are seconds of the machine's clock, to the microsecond."""

    thread: int
    name: str
    fd: int
    """-1 if the first argument is not a file descriptor."""
    texts: tuple[bytes, ...]
    """The string arguments: the buffers to write, or path names."""
    result: int
    began: float
    ended: float
    arguments: str = ""

    @property
    def data(self) -> bytes:
        """The concatenated buffers."""
        return b"".join(self.texts)


def wrapping(output: Path, *more: str) -> tuple[str, ...]:
    """Return the strace command prefix, also tracing the calls in `more`.

    The tracer runs detached, so signals reach the process itself.
    """
    traced = ",".join((*WRITES, *SYNCS, *SENDS, *more))
    options = ("-ttt", "-T", "-xx", "-s", str(STRING_LIMIT_BYTES), "-e", f"trace={traced}", "-o", str(output))
    return ("strace", "-D", "-f", *options)


def calls(output: Path) -> list[Call]:
    """Return the traced calls, sorted by start time."""
    return sorted(_read(output.read_text().splitlines()), key=lambda call: call.began)


def _read(lines: list[str]) -> Iterator[Call]:
    begun: dict[int, tuple[float, str]] = {}
    for line in lines:
        if match := _BEGUN.match(line):
            begun[int(match[1])] = float(match[2]), match[4]
        elif match := _RESUMED.match(line):
            began, arguments = begun.pop(int(match[1]))
            yield _call(int(match[1]), match[3], arguments + match[4], match[5], began, float(match[6]))
        elif match := _WHOLE.match(line):
            yield _call(int(match[1]), match[3], match[4], match[5], float(match[2]), float(match[6]))


def _call(thread: int, name: str, arguments: str, result: str, began: float, took: float) -> Call:
    texts = tuple(bytes.fromhex(text.replace("\\x", "")) for text in _TEXT.findall(arguments))
    first = arguments.partition(",")[0].strip()
    fd = int(first) if first.isdigit() else -1
    return Call(thread, name, fd, texts, int(result), began, began + took, _TEXT.sub("", arguments))


def sent_at(traced: list[Call], data: bytes) -> float | None:
    """Return when the process first began a send that contains `data`, or None."""
    return next((call.began for call in traced if call.name in SENDS and data in call.data), None)


def durable_at(traced: list[Call], data: bytes) -> float | None:
    """Return when `data` became durable: the end of the first later sync of the same file. None if there is none."""
    written = [call for call in traced if call.name in WRITES and data in call.data]
    if not written:
        return None
    first = written[0]
    syncs = (call for call in traced if call.name in SYNCS and call.fd == first.fd and call.began >= first.ended)
    return next((call.ended for call in syncs if call.result == 0), None)
