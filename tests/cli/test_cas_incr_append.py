"""`fastkv mget`, `cas` and `incr`, and what they say where it does not go as asked."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Any, Self

import click
import pytest

import fastkv.cli.kv
from fastkv import errors
from fastkv.cli import cli
from fastkv.cli.hints import HINTS
from fastkv.cli.import_export.records import BadImportError
from fastkv.cli.local_cluster.detached import BadRecordError
from fastkv.cli.local_cluster.plan import CannotStartError
from fastkv.client import ClientClosed, Item
from fastkv.client.results import Number
from fastkv.errors import FastKVError, NotANumber, OutcomeUnknown, PreconditionFailed
from tests.cli.in_process import run


@dataclass
class OneKey:
    """A client of a store with one key, which others write to as well."""

    value: bytes | None = None
    revision: int = 0
    others: list[bytes] = field(default_factory=list)
    """What somebody else writes just before each of our own writes, until there is no more."""
    error: FastKVError | None = None
    puts: int = 0

    def connect(self, *_: Any, **options: Any) -> OneKey:
        assert options["exactly_once"] is False, "one write of a process is not worth a session in every node"
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        return None

    def get(self, key: bytes, *, timeout: float) -> Item:
        assert timeout > 0
        return Item(key, self.value, revision=self.revision)

    def incr(self, key: bytes, by: int, *, ttl: float | None) -> Number:
        if self.error is not None:
            raise self.error
        self.revision += 1
        self.value = b"%d" % (int(self.value or 0) + by)
        number = Number(int(self.value))
        number.revision = self.revision
        return number

    def append(self, key: bytes, value: bytes, *, ttl: float | None) -> Number:
        self.revision += 1
        self.value = (self.value or b"") + value
        length = Number(len(self.value))
        length.revision = self.revision
        return length

    def put(self, key: bytes, value: bytes | str, *, if_revision: int, timeout: float | None = None) -> int:
        self.puts += 1
        if self.error is not None:
            raise self.error
        if self.others:
            self.value = self.others.pop(0)
            self.revision += 1
        if if_revision != self.revision:
            raise PreconditionFailed(f"the key is at revision {self.revision}", revision=self.revision)
        self.value = value.encode() if isinstance(value, str) else value
        self.revision += 1
        return self.revision


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> OneKey:
    fake = OneKey()
    monkeypatch.setattr(fastkv.cli.kv, "connect", fake.connect)
    return fake


def test_cas_stores_on_a_match_and_otherwise_shows_the_current_value(store: OneKey) -> None:
    result = run("cas", "k", "0", "-", stdin=b"\xff\n")
    assert (result.exit_code, result.stdout, store.value) == (0, "revision 1\n", b"\xff\n")
    result = run("cas", "k", "7", "x", "--json")
    answer = json.loads(result.stdout)
    assert (result.exit_code, answer["code"], answer["revision"]) == (1, "PRECONDITION_FAILED", 1)
    assert store.value == b"\xff\n"
    assert json.loads(run("cas", "k", "1", "y", "--json").stdout) == {"key": "k", "revision": 2}
    assert run("cas", "k", "-1", "y").exit_code == 2
    assert run("cas", "k", "y").exit_code == 2


def test_incr_starts_at_0_and_adds_the_given_amount(store: OneKey) -> None:
    assert run("incr", "k").stdout == "1\n"
    assert run("incr", "k", "--by", "-11").stdout == "-10\n"
    answer = json.loads(run("incr", "k", "--json").stdout)
    assert answer == {"key": "k", "value": "-9", "number": -9, "revision": 3}


def test_incr_reports_an_unknown_outcome(store: OneKey) -> None:
    store.error = OutcomeUnknown("the write was sent, and may or may not be applied")
    result = run("incr", "k", "--json")
    assert (result.exit_code, json.loads(result.stdout)["code"]) == (5, "OUTCOME_UNKNOWN")


def test_incr_gives_a_hint_for_a_non_numeric_value(store: OneKey) -> None:
    store.error = NotANumber("the value is not a 64-bit integer")
    result = run("incr", "k")
    assert result.exit_code == 1
    assert "\nhint: " in result.stderr


def test_append_prints_the_new_length(store: OneKey) -> None:
    assert run("append", "k", "one ").stdout == "4 bytes\n"
    assert json.loads(run("append", "k", "-", "--json", stdin=b"two").stdout) == {
        "key": "k", "value_bytes": 7, "revision": 2
    }  # fmt: skip
    assert store.value == b"one two"


def test_mget_needs_a_key() -> None:
    assert run("mget").exit_code == 2


def every_error(kind: type[FastKVError] = FastKVError) -> set[type[FastKVError]]:
    return {kind}.union(*map(every_error, kind.__subclasses__()))


def test_every_error_has_a_hint_or_explains_itself() -> None:
    assert {BadImportError, BadRecordError, CannotStartError, ClientClosed} <= every_error()
    codes = {kind.code for kind in every_error() if kind.__module__.startswith(("fastkv.errors", "fastkv.cl"))}
    assert codes | {"KEY_NOT_FOUND", "WRONG_USAGE", "FAILED"} == HINTS.keys()
    assert all(kind.code in codes for kind in vars(errors).values() if isinstance(kind, type) and hasattr(kind, "code"))


def test_hints_name_commands_and_options_that_exist() -> None:
    for text in HINTS.values():
        for words in (part.split() for part in text.split("`")[1::2]):
            assert words[0] == "fastkv"
            known: click.Command = cli
            for word in words[1:]:
                if not isinstance(known, click.Group):
                    break
                found = known.get_command(click.Context(known), word)
                assert found is not None, words
                known = found
            options = {name for parameter in known.params for name in parameter.opts}
            assert {word for word in words if word.startswith("--")} <= options
