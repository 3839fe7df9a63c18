"""History files: the requests and responses of clients as JSON Lines, written as they occur.

```
{"client":"c1","op_id":7,"t":81230945,"ev":"invoke","f":"cas","key":"k3","in":[41,"c1-7"],"out":null,"node":"node-2",…}
{"client":"c1","op_id":7,"t":82911007,"ev":"ok","f":"cas","key":"k3","in":null,"out":true,"node":"node-2","rev":57,…}
```

Every line has all eleven `FIELDS`, with null for unknown values. `ev` is one of:

* `invoke`: the request is about to be sent. `in` is its input: null for get and del, the value for put, [expected
  revision, value] for cas, the amount for incr, and [milliseconds, value] for ttl (a put with a TTL). A txn has an
  empty `key`, and `in` maps each of its keys to the value to put, or to null for a read.
* `ok`: the response arrived. `operations` defines `out` and `rev`; `rev` may be null only for a del. The `out` of a txn
  maps each key that it reads to [value, revision].
* `fail`: the operation was definitely not executed and never will be.
* `info`: the outcome is unknown. The operation stays open forever, and its client continues under a new name. An
  operation without a response at the end of the history also stays open.

Values are strings. Checking is fastest if no value is written twice to the same key.
"""

import itertools
import os
import re
import threading
import time
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import orjson

from fastkv.chaos.checks import decompose
from fastkv.chaos.operations import FOREVER, FUNCTIONS, UNSEEN, Operation
from fastkv.errors import FastKVError

FIELDS = ("client", "op_id", "t", "ev", "f", "key", "in", "out", "node", "rev", "term")
Input = str | int | list[int | str] | dict[str, str | None] | None
Output = str | int | bool | dict[str, list[str | int | None]] | None
INCARNATION = re.compile(r"^(.*)\.(\d+)$")
COMPLETIONS = ("ok", "fail", "info")
FIELD_SET = frozenset(FIELDS)
NONE = type(None)
TYPES: dict[str, tuple[type, ...]] = {
    "client": (str,), "op_id": (int,), "t": (int,), "ev": (str,), "f": (str,), "key": (str,),
    "node": (str, NONE), "rev": (int, NONE), "term": (int, NONE),
}  # fmt: skip
INPUTS: dict[str, type] = {"get": NONE, "put": str, "del": NONE, "incr": int}
OUTPUTS: dict[str, tuple[type, ...]] = {
    "get": (str, NONE), "put": (bool,), "cas": (bool,), "del": (bool,), "incr": (int,), "ttl": (bool,), "txn": (dict,),
}  # fmt: skip


class HistoryError(FastKVError):
    """The history file is invalid. The message names the offending line."""

    code = "INVALID_HISTORY"

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"line {line}: {reason}")
        self.line = line
        self.reason = reason


def _check_function(f: str) -> None:
    if f not in FUNCTIONS:
        raise ValueError(f"invalid 'f': {f!r}; expected one of {', '.join(FUNCTIONS)}")


def _check_input(f: str, value: object) -> None:
    if f in ("cas", "ttl"):
        fits = isinstance(value, list) and [type(part) for part in value] == [int, str] and value[0] >= 0
    elif f == "txn":
        fits = isinstance(value, dict) and len(value) > 0 and all(type(put) in (str, NONE) for put in value.values())
    else:
        fits = type(value) is INPUTS[f]
    if not fits:
        raise ValueError(f"invalid 'in' for {f}: {value!r}")


def _check_output(f: str, out: object, revision: int | None) -> None:
    if type(out) not in OUTPUTS[f] or (f in ("put", "ttl") and out is not True):
        raise ValueError(f"invalid 'out' for {f}: {out!r}")
    if isinstance(out, dict):
        for read in out.values():
            if not isinstance(read, list) or [type(part) for part in read] not in ([str, int], [NONE, int]):
                raise ValueError(f"invalid read result for txn: {read!r}; expected [value, revision]")
    if revision is None and f != "del":
        raise ValueError(f"missing 'rev' in the response to {f}")


class Recorder:
    """A thread-safe writer of history files. Each line is in the file when the call that wrote it returns.

    Raises FileExistsError if the file exists, so that two runs never share a history.
    """

    def __init__(self, path: Path | str, clock: Callable[[], int] = time.monotonic_ns) -> None:
        self.path = Path(path)
        self._file = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC, 0o600)
        self._clock = clock
        self._lock = threading.Lock()
        self._numbers = itertools.count(1)
        self._open: dict[int, tuple[str, str, str]] = {}

    def invoke(self, client: str, f: str, key: str, value: Input = None, *, node: str | None = None) -> int:
        """Record that an operation is about to be sent, and return its ID. `value` is the `in` field."""
        _check_function(f)
        _check_input(f, value)
        with self._lock:
            op_id = next(self._numbers)
            self._open[op_id] = (client, f, key)
            self._write(client, op_id, "invoke", f, key, value, None, node, None, None)
        return op_id

    def ok(
        self, op_id: int, out: Output = None, *, rev: int | None = None, node: str | None = None,
        term: int | None = None,
    ) -> None:  # fmt: skip
        """Record a response. `rev` is the revision in the response, and may be omitted only for a del."""
        self._complete(op_id, "ok", out, node, rev, term)

    def fail(self, op_id: int, *, node: str | None = None, term: int | None = None) -> None:
        """Record that the operation was not executed and never will be. If that is not certain, use `info`."""
        self._complete(op_id, "fail", None, node, None, term)

    def info(self, op_id: int, *, node: str | None = None, term: int | None = None) -> str:
        """Record that the outcome is unknown. Return the new name that the client must use from now on."""
        client = self._complete(op_id, "info", None, node, None, term)
        incarnation = INCARNATION.match(client)
        return f"{incarnation[1]}.{int(incarnation[2]) + 1}" if incarnation else f"{client}.1"

    def close(self) -> None:
        """Close the file. Operations without a response stay open forever."""
        with self._lock:
            if self._file >= 0:
                os.close(self._file)
                self._file = -1

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _complete(
        self, op_id: int, ev: str, out: Output, node: str | None, rev: int | None, term: int | None
    ) -> str:
        with self._lock:
            if op_id not in self._open:
                raise ValueError(f"operation {op_id} was never invoked or is already complete")
            client, f, key = self._open[op_id]
            if ev == "ok":
                _check_output(f, out, rev)
            del self._open[op_id]
            self._write(client, op_id, ev, f, key, None, out, node, rev, term)
        return client

    def _write(self, client: str, op_id: int, ev: str, *rest: object) -> None:
        """Write one line without buffering, so that a crash can truncate only the last line."""
        line = orjson.dumps(dict(zip(FIELDS, (client, op_id, self._clock(), ev, *rest), strict=True))) + b"\n"
        while line:
            line = line[os.write(self._file, line) :]


def read_history(path: Path | str) -> list[Operation]:
    """Return the operations in a history file in call order, including those marked as failed.

    Raises HistoryError for the first invalid line, and OSError if the file cannot be read.
    """
    reader = _Reader()
    with open(path, "rb") as file:
        for number, line in enumerate(file, 1):
            try:
                reader.add(_parse_line(line))
            except ValueError as error:
                raise HistoryError(number, str(error)) from None
    return sorted(reader.single_key_operations(), key=lambda op: op.called)


def _parse_line(line: bytes) -> dict[str, Any]:
    """Parse a line, and validate the names and types of its fields."""
    try:
        fields = orjson.loads(line)
    except orjson.JSONDecodeError as error:
        if not line.endswith(b"\n"):
            raise ValueError("the file ends in the middle of this line, as after a crash; remove it to check the rest"
                             ) from None
        raise ValueError(f"invalid JSON: {error}") from None
    if not isinstance(fields, dict):
        raise ValueError("not a JSON object")
    if fields.keys() != FIELD_SET:
        missing, unknown = sorted(FIELD_SET - fields.keys()), sorted(fields.keys() - FIELD_SET)
        raise ValueError(f"missing field {missing[0]!r}" if missing else f"unknown field {unknown[0]!r}")
    for name, types in TYPES.items():
        if type(fields[name]) not in types:
            raise ValueError(f"invalid {name!r}: {fields[name]!r}")
    if (fields["rev"] or 0) < 0 or (fields["term"] or 0) < 0:
        raise ValueError("'rev' and 'term' cannot be negative")
    return fields


def _puts(request: dict[str, str | None]) -> set[str]:
    return {key for key, value in request.items() if value is not None}


class _Reader:
    """Pairs responses with their requests."""

    def __init__(self) -> None:
        self.operations: dict[int, Operation] = {}
        self._in_flight: dict[str, int] = {}
        self._times: dict[str, int] = {}
        self._retired: set[str] = set()
        self._inputs: dict[int, Any] = {}
        """The input of each ttl and txn operation, by ID."""
        self._read: dict[int, Any] = {}

    def single_key_operations(self) -> list[Operation]:
        """Return all operations, with ttl and txn decomposed into single-key operations."""
        found: list[Operation] = []
        for op_id, op in self.operations.items():
            if op.f == "ttl":
                found += decompose.split_ttl(op, self._inputs[op_id])
            elif op.f == "txn":
                found += decompose.split_txn(op, self._inputs[op_id], self._read.get(op_id, {}))
            else:
                found.append(op)
        return decompose.resolve_observed_txns(found) if self._inputs else found

    def add(self, line: dict[str, Any]) -> None:
        """Add a line. Raises ValueError if it is inconsistent with the earlier lines."""
        client, t, ev = line["client"], line["t"], line["ev"]
        if t < self._times.get(client, t):
            raise ValueError(f"time goes backwards: client {client!r} was already at {self._times[client]}")
        self._times[client] = t
        _check_function(line["f"])
        if ev == "invoke":
            self._invoke(line)
        elif ev in COMPLETIONS:
            self._complete(line)
        else:
            raise ValueError(f"invalid 'ev': {ev!r}; expected one of invoke, {', '.join(COMPLETIONS)}")

    def _invoke(self, line: dict[str, Any]) -> None:
        client, op_id, f, value = line["client"], line["op_id"], line["f"], line["in"]
        if op_id in self.operations:
            raise ValueError(f"duplicate op_id {op_id}")
        if client in self._in_flight:
            raise ValueError(f"client {client!r} already has operation {self._in_flight[client]} in flight")
        if client in self._retired:
            raise ValueError(f"client {client!r} continues after an unknown outcome; it needs a new name")
        _check_input(f, value)
        expected, argument = value if f == "cas" else (0, value)
        if f == "ttl":
            self._inputs[op_id], argument = value
        elif f == "txn":
            self._inputs[op_id], argument = value, None
        self._in_flight[client] = op_id
        self.operations[op_id] = Operation(
            client, line["key"], f, line["t"], FOREVER, argument, expected, node=line["node"], op_id=op_id
        )

    def _complete(self, line: dict[str, Any]) -> None:
        op_id, ev = line["op_id"], line["ev"]
        op = self.operations.get(op_id)
        if op is None:
            raise ValueError(f"response to operation {op_id}, which was never invoked")
        if (line["client"], line["f"], line["key"]) != (op.client, op.f, op.key):
            raise ValueError(f"mismatched response: operation {op_id} was a {op.f} of {op.key!r} by {op.client!r}")
        if self._in_flight.get(op.client) != op_id:
            raise ValueError(f"duplicate response to operation {op_id}")
        del self._in_flight[op.client]
        op.node = line["node"] or op.node
        op.term = line["term"]
        if ev == "ok":
            out, revision = line["out"], line["rev"]
            _check_output(op.f, out, revision)
            if op.f == "txn":
                self._read[op_id], out = out, True
                if mismatched := self._inputs[op_id].keys() ^ self._read[op_id].keys() ^ _puts(self._inputs[op_id]):
                    raise ValueError(f"missing or unexpected txn read result for key {sorted(mismatched)[0]!r}")
            op.returned, op.outcome = line["t"], out
            op.revision = UNSEEN if revision is None else revision
        elif ev == "fail":
            op.returned, op.failed = line["t"], True
        else:
            self._retired.add(op.client)
