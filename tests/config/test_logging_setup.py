"""Every line says which node speaks, what it is, and in which term; and nothing can forge a line."""

import io
import json
import logging
import os
import re
import subprocess
import sys
import threading
import warnings
from collections.abc import Iterator
from contextlib import suppress

import pytest

from fastkv.config import LoggingSettings
from fastkv.config.logging_setup import set_node_context, setup_logging


@pytest.fixture(autouse=True)
def _restore_root() -> Iterator[None]:
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    hooks = sys.excepthook, threading.excepthook
    yield
    root.handlers[:] = handlers
    root.setLevel(level)
    sys.excepthook, threading.excepthook = hooks
    logging.captureWarnings(False)


def logged(settings: LoggingSettings, *, error: BaseException | None = None, message: str = "hello") -> str:
    out = io.StringIO()
    setup_logging(settings, "node-7", out)
    set_node_context(term=42, role="Leader")
    logging.getLogger("fastkv.test").info(message, exc_info=error, extra={"peer": "node-2", "missing": None})
    return out.getvalue()


def test_console_line() -> None:
    line = logged(LoggingSettings())
    assert re.fullmatch(
        r"node-7 Leader +42 \| \d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z info +hello peer=node-2\n", line
    ), line


def test_json_line() -> None:
    line = json.loads(logged(LoggingSettings(format="json")))
    time = line.pop("time")
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", time)
    assert line == {
        "level": "info", "node": "node-7", "role": "Leader", "term": 42, "logger": "fastkv.test", "message": "hello",
        "peer": "node-2",
    }


@pytest.mark.parametrize("style", ["console", "json"])
def test_a_message_cannot_forge_a_line(style: str) -> None:
    text = logged(LoggingSettings(format=style), message="key a\nnode-1 Leader 9 | forged\x1b[2J")
    assert text.count("\n") == 1
    assert "\x1b" not in text


def test_traceback_is_kept() -> None:
    error = KeyError("gone")
    assert "KeyError: 'gone'" in logged(LoggingSettings(), error=error)
    line = logged(LoggingSettings(format="json"), error=error)
    assert line.count("\n") == 1
    assert "KeyError: 'gone'" in json.loads(line)["exception"]


def test_level_leaves_out_what_is_less_important() -> None:
    assert logged(LoggingSettings(level="warning")) == ""


def test_extra_cannot_replace_a_field_of_every_line() -> None:
    out = io.StringIO()
    setup_logging(LoggingSettings(format="json"), "node-7", out)
    logging.getLogger("x").warning("hello", extra={"node": "somebody else"})
    assert json.loads(out.getvalue())["node"] == "node-7"


@pytest.mark.parametrize("odd", ["a \udcff path", 1 << 70, b"\xff", {1: object()}])
def test_whatever_a_line_is_about_it_is_json(odd: object) -> None:
    stream = io.StringIO()
    setup_logging(LoggingSettings(format="json"), "node-1", stream)
    logging.getLogger("test").info("hello", extra={"odd": odd})
    (line,) = stream.getvalue().splitlines()
    assert json.loads(line)["message"] == "hello"


def test_uncaught_exceptions_are_logged() -> None:
    stream = io.StringIO()
    setup_logging(LoggingSettings(format="json"), "node-1", stream)

    def fails() -> None:
        raise ValueError("in a thread")

    thread = threading.Thread(target=fails)
    thread.start()
    thread.join()
    try:
        raise KeyError("in the main thread")
    except KeyError as error:
        sys.excepthook(type(error), error, error.__traceback__)
    warnings.warn("old ways", DeprecationWarning, stacklevel=1)
    lines = [json.loads(line) for line in stream.getvalue().splitlines()]
    assert [line["level"] for line in lines] == ["critical", "critical", "warning"]
    assert "in a thread" in lines[0]["exception"]
    assert "in the main thread" in lines[1]["exception"]
    assert "old ways" in lines[2]["message"]


LAST_WORDS = """
import logging, os
from fastkv.config import LoggingSettings
from fastkv.config.logging_setup import setup_logging, flush_logs
setup_logging(LoggingSettings(), "node-1")
logging.getLogger("test").critical("the reason")
logging.getLogger("test").critical("too %d", "few numbers")
{end}
"""


@pytest.mark.parametrize("end", ["flush_logs(); os._exit(70)", "raise SystemExit(70)"])
def test_final_messages_are_flushed_at_exit(end: str) -> None:
    code = LAST_WORDS.format(end=end)
    done = subprocess.run([sys.executable, "-c", code], stderr=subprocess.PIPE, text=True, timeout=60, check=False)
    assert done.returncode == 70
    assert "the reason" in done.stderr.splitlines()[0]
    assert "TypeError" in done.stderr, "what Python itself says there comes out as well"


@pytest.mark.integration
def test_a_process_exits_even_if_its_final_messages_are_unread() -> None:
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    with suppress(BlockingIOError):
        while True:
            os.write(writer, b"." * 4096)
    os.set_blocking(writer, True)
    code = LAST_WORDS.format(end="flush_logs(); os._exit(70)")
    assert subprocess.run([sys.executable, "-c", code], stderr=writer, timeout=60, check=False).returncode == 70
    os.close(reader)
    os.close(writer)
