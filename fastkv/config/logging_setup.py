"""Logging: one line per event on stderr, with the node's ID, role and term.

There are two formats: the human-readable `console`, and `json` with one object per line. Fields passed as `extra=`
follow the message. Control characters are escaped, so that a client's key or value cannot forge a log line. Python
warnings and uncaught exceptions are logged in the same format, so that a collector can parse all of a node's output.

Logging never blocks; see `nonblocking_stream`.
"""

import atexit
import datetime
import json
import logging
import sys
import threading
from types import TracebackType
from typing import IO, Any, TextIO, cast

import orjson

from fastkv.config import LoggingSettings
from fastkv.support.nonblocking_stream import NonblockingStream
from fastkv.support.redaction import redact

_KNOWN = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
"""The standard attributes of a log record. All others come from `extra=`."""


class NodeContext:
    """The node's current ID, term and role. There is one per process, updated on the event loop's thread."""

    __slots__ = ("node", "role", "term")

    def __init__(self, node: str = "", term: int = 0, role: str = "Follower") -> None:
        self.node = node
        self.term = term
        self.role = role


_context = NodeContext()


def setup_logging(settings: LoggingSettings, node_id: str, stream: IO[str] | None = None) -> None:
    """Send all logging to stderr, or to `stream` if given.

    Without `stream`, `sys.stderr` is replaced with a non-blocking stream, so interpreter tracebacks do not block
    either.
    """
    _context.node, _context.term, _context.role = node_id, 0, "Follower"
    formatter = JsonFormatter(_context) if settings.format == "json" else ConsoleFormatter(_context)
    if stream is None:
        stream = sys.stderr = _nonblocking_stderr(formatter)
    handler = logging.StreamHandler(stream)
    handler.setFormatter(formatter)
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(settings.level.upper())
    logging.captureWarnings(True)
    sys.excepthook = _log_uncaught
    threading.excepthook = lambda caught: _log_uncaught(caught.exc_type, caught.exc_value, caught.exc_traceback)


def _nonblocking_stderr(formatter: logging.Formatter) -> TextIO:
    def notice(lines: int) -> str:
        text = "%d log lines were dropped here: the reader was too slow, or the write failed"
        return formatter.format(logging.LogRecord(__name__, logging.WARNING, __file__, 0, text, (lines,), None)) + "\n"

    background = NonblockingStream(sys.stderr, notice)
    atexit.register(background.drain)
    return cast(TextIO, background)


def lost_lines() -> int:
    """Return the number of log lines that were dropped."""
    return sys.stderr.lost if isinstance(sys.stderr, NonblockingStream) else 0


def flush_logs() -> None:
    """Wait briefly until the log is written. Call this before an exit that skips the atexit handlers."""
    if isinstance(sys.stderr, NonblockingStream):
        sys.stderr.drain()


def _log_uncaught(kind: type[BaseException], error: BaseException | None, traceback: TracebackType | None) -> None:
    if error is not None and not issubclass(kind, KeyboardInterrupt | SystemExit):
        logging.getLogger(__name__).critical("uncaught exception", exc_info=(kind, error, traceback))


def set_node_context(*, term: int, role: str) -> None:
    """Set the term and role that subsequent log lines show."""
    _context.term, _context.role = term, role


def _time(record: logging.LogRecord) -> str:
    when = datetime.datetime.fromtimestamp(record.created, datetime.UTC)
    return when.strftime("%Y-%m-%dT%H:%M:%S.") + f"{when.microsecond // 1000:03d}Z"


def _fields(record: logging.LogRecord) -> dict[str, Any]:
    return {key: value for key, value in vars(record).items() if key not in _KNOWN and value is not None}


def _redacted(value: object) -> str:
    return redact(str(value))


def _printable(text: str) -> str:
    return text if text.isprintable() else "".join(c if c.isprintable() else ascii(c)[1:-1] for c in text)


class _NodeFormatter(logging.Formatter):
    """A formatter with access to the node's context."""

    def __init__(self, context: NodeContext) -> None:
        super().__init__()
        self._context = context


class ConsoleFormatter(_NodeFormatter):
    """Formats `node-1 Leader 3 | 2026-01-31T12:00:00.000Z info  message key=value`, followed by any traceback."""

    def format(self, record: logging.LogRecord) -> str:
        """Format the record as text."""
        context = self._context
        extra = "".join(f" {key}={_printable(redact(str(value)))}" for key, value in _fields(record).items())
        level = record.levelname.lower()
        line = (
            f"{context.node} {context.role:<9} {context.term} | {_time(record)} {level:<7} "
            f"{_printable(redact(record.getMessage()))}{extra}"
        )
        if record.exc_info:
            line = f"{line}\n{redact(self.formatException(record.exc_info))}"
        return line


class JsonFormatter(_NodeFormatter):
    """Formats `{"time", "level", "node", "role", "term", "logger", "message", …, "exception"}` on one line."""

    def format(self, record: logging.LogRecord) -> str:
        """Format the record as JSON."""
        context = self._context
        line: dict[str, Any] = {
            "time": _time(record),
            "level": record.levelname.lower(),
            "node": context.node,
            "role": context.role,
            "term": context.term,
            "logger": record.name,
            "message": redact(record.getMessage()),
        }
        for key, value in _fields(record).items():
            line.setdefault(key, redact(value) if isinstance(value, str) else value)
        if record.exc_info:
            line["exception"] = redact(self.formatException(record.exc_info))
        try:
            return orjson.dumps(line, default=_redacted).decode()
        except TypeError:       # lone surrogates, as in a path that is not UTF-8, or integers beyond 64 bits
            return json.dumps(line, default=_redacted)
