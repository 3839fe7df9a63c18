"""`fastkv mget`, `cas` and `incr`, and what they say where it does not go as asked."""

import json
from concurrent.futures import ThreadPoolExecutor

import click

from fastkv import errors
from fastkv.cli import cli
from fastkv.cli.hints import HINTS
from fastkv.cli.local_cluster.detached import BadRecordError
from fastkv.cli.local_cluster.plan import CannotStartError
from fastkv.client import Client, ClientClosed
from fastkv.errors import FastKVError
from fastkv.import_export.records import BadImportError
from tests.cli.in_process import run
from tests.framework.in_process import InProcessNode


def test_cas_stores_on_a_match_and_otherwise_shows_the_current_value(store: Client) -> None:
    result = run("cas", "k", "0", "-", stdin=b"\xff\n")
    assert (result.exit_code, result.stdout, store.get("k").value) == (0, "revision 1\n", b"\xff\n")
    result = run("cas", "k", "7", "x", "--json")
    answer = json.loads(result.stdout)
    assert (result.exit_code, answer["code"], answer["revision"]) == (1, "PRECONDITION_FAILED", 1)
    assert store.get("k").value == b"\xff\n"
    assert json.loads(run("cas", "k", "1", "y", "--json").stdout) == {"key": "k", "revision": 2}
    assert run("cas", "k", "-1", "y").exit_code == 2
    assert run("cas", "k", "y").exit_code == 2


def test_incr_starts_at_0_and_adds_the_given_amount(store: Client) -> None:
    assert run("incr", "k").stdout == "1\n"
    assert run("incr", "k", "--by", "-11").stdout == "-10\n"
    answer = json.loads(run("incr", "k", "--json").stdout)
    assert answer == {"key": "k", "value": "-9", "number": -9, "revision": 3}


def test_incr_reports_an_unknown_outcome(own_node: InProcessNode) -> None:
    """A command opens no session for its one write, so it cannot retry."""
    with ThreadPoolExecutor() as pool, own_node.commits_held():
        command = pool.submit(run, "incr", "k", "--json", "--timeout", "60")
        own_node.until(lambda: own_node.runtime.node.idle.busy)
        own_node.pass_ticks(6)
        result = command.result()
    assert (result.exit_code, json.loads(result.stdout)["code"]) == (5, "OUTCOME_UNKNOWN")


def test_incr_gives_a_hint_for_a_non_numeric_value(store: Client) -> None:
    store.put("k", "text")
    result = run("incr", "k")
    assert result.exit_code == 1
    assert "\nhint: " in result.stderr


def test_append_prints_the_new_length(store: Client) -> None:
    assert run("append", "k", "one ").stdout == "4 bytes\n"
    assert json.loads(run("append", "k", "-", "--json", stdin=b"two").stdout) == {
        "key": "k", "value_bytes": 7, "revision": 2
    }  # fmt: skip
    assert store.get("k").value == b"one two"


def test_mget_prints_what_exists_and_reports_the_rest(store: Client) -> None:
    store.put("a", "1")
    result = run("mget", "a", "b", "a")
    assert (result.exit_code, result.stdout, result.stderr) == (3, "a\t1\na\t1\n", "key not found: b\n")
    lines = map(json.loads, run("mget", "a", "b", "--json").stdout.splitlines())
    assert [(line["key"], line["value"]) for line in lines] == [("a", "1"), ("b", None)]
    assert run("mget").exit_code == 2


def every_error(kind: type[FastKVError] = FastKVError) -> set[type[FastKVError]]:
    return {kind}.union(*map(every_error, kind.__subclasses__()))


def test_every_error_has_a_hint_or_explains_itself() -> None:
    assert {BadImportError, BadRecordError, CannotStartError, ClientClosed} <= every_error()
    packages = "fastkv.errors", "fastkv.cl", "fastkv.import_export"
    codes = {kind.code for kind in every_error() if kind.__module__.startswith(packages)}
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
