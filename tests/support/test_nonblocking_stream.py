"""Whoever writes never waits: with pipes that nobody reads, readers that are gone, and a disk that is full."""

import os
import resource
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

import pytest

from fastkv.support.nonblocking_stream import NonblockingStream

PATIENT_S = 60.0


class Pipe:
    """A pipe whose buffer is full, until somebody reads it."""

    def __init__(self) -> None:
        self.reader, writer = os.pipe()
        os.set_blocking(writer, False)
        try:
            while True:
                os.write(writer, b"." * 4096)
        except BlockingIOError:
            os.set_blocking(writer, True)
        self.end: TextIO = os.fdopen(writer, "w", encoding="utf-8")

    def read_until(self, last: str) -> list[str]:
        """The lines up to this one, without what filled the pipe."""
        got = b""
        while not got.endswith(f"{last}\n".encode()):
            got += os.read(self.reader, 1 << 16)
        return got.lstrip(b".").decode().splitlines()


@pytest.fixture
def pipe() -> Iterator[Pipe]:
    made = Pipe()
    yield made
    os.close(made.reader)       # first, so that a thread that still writes does not wait for ever
    made.end.close()


def notice(lines: int) -> str:
    return f"{lines} missing\n"


def numbers(lines: list[str]) -> list[int]:
    """The numbers of the lines that arrived. Every gap has to be marked, with its size."""
    arrived: list[int] = []
    expected = 0
    for line in lines:
        if line.endswith(" missing"):
            expected += int(line.split()[0])
        else:
            assert int(line) == expected, lines
            arrived.append(expected)
            expected += 1
    return arrived


def test_a_writer_never_blocks_and_dropped_lines_are_marked(pipe: Pipe) -> None:
    stream = NonblockingStream(pipe.end, notice, backlog_bytes=300)
    for number in range(1000):
        print(number, file=stream)
    assert stream.lost >= 900
    arrived = numbers(pipe.read_until("999"))
    assert len(arrived) == 1000 - stream.lost
    assert arrived[-50:] == list(range(950, 1000)), "the newest are kept"
    assert stream.drain(PATIENT_S)
    print(1000, file=stream)
    assert pipe.read_until("1000") == ["1000"], "no gap is marked twice"


def test_final_messages_come_first_and_the_flush_is_bounded(pipe: Pipe) -> None:
    stream = NonblockingStream(pipe.end, notice)
    for number in range(1000):
        print(number, file=stream)
    assert not stream.drain(0.01)
    arrived = numbers(pipe.read_until("999"))
    assert len(arrived) <= 2, "the last one, and the one that was being written"


def test_a_closed_reader_is_reported_and_only_loses_lines(pipe: Pipe) -> None:
    gone = threading.Event()
    stream = NonblockingStream(pipe.end, notice, on_gone=gone.set)
    with open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), pipe.reader)
    print("a line", file=stream)
    assert gone.wait(PATIENT_S)
    assert stream.drain(PATIENT_S)
    assert stream.lost == 1


def test_a_full_disk_only_loses_lines(tmp_path: Path) -> None:
    """The limit of a file's size stands for the disk's: one line is cut in its middle, and the next does not fit."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    path = tmp_path / "log"
    with path.open("w") as file:
        size = 1 << 22
        os.lseek(file.fileno(), size - 7, os.SEEK_SET)
        stream = NonblockingStream(file, notice)
        resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
        try:
            print("whole", file=stream)
            print("cut", file=stream)
            print("lost", file=stream)
            assert stream.drain(PATIENT_S)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, before)
        print("room again", file=stream)
        assert stream.drain(PATIENT_S)
    assert path.read_bytes().lstrip(b"\0").decode().splitlines() == ["whole", "c", "2 missing", "room again"]
    assert stream.lost == 2


def test_a_line_may_come_in_pieces_and_in_a_shared_pipe_that_is_non_blocking(pipe: Pipe) -> None:
    os.set_blocking(pipe.end.fileno(), False)
    stream = NonblockingStream(pipe.end, notice)
    print("one", "line", "\udcff", sep=" ", file=stream)
    assert pipe.read_until("one line \\udcff") == ["one line \\udcff"]
