"""`fastkv watch` against a real node: every change once and in order, as lines or as commands, until it is ended."""

import json
import shlex
import signal
from pathlib import Path

import pytest

from fastkv.client import connect
from tests.cli.conftest import Fastkv
from tests.cli.in_process import run

pytestmark = pytest.mark.e2e


def changed(endpoints: str, key: str) -> int:
    """Write a key twice and delete it. The revision of the first write."""
    with connect(endpoints) as kv:
        first = kv.put(key, "one\ttwo")
        kv.put(key, b"\xff")
        kv.delete(key)
    return first


def test_a_line_a_change_until_ctrl_c(one_node: str, fastkv_cli: Fastkv) -> None:
    first = changed(one_node, "lines:a")
    watching = ("watch", "--prefix", "lines:", "--from", str(first), "--endpoints", one_node)
    watches = [fastkv_cli.start(*watching, *options) for options in ((), ("--prev",))]
    for watch in watches:
        watch.wait_for("delete")
    with connect(one_node) as kv:
        last = kv.put("lines:b", "now")
    for watch in watches:
        watch.wait_for("now")
        watch.signal(signal.SIGINT)
        assert watch.finish() == 0, watch.text
    plain = [f"{first}\tput\tlines:a\tone\\ttwo", f"{first + 1}\tput\tlines:a\t\\xff", f"{first + 2}\tdelete\tlines:a"]
    assert watches[0].lines == [*plain, f"{last}\tput\tlines:b\tnow"]
    previous = [f"{plain[0]}\t", f"{plain[1]}\tone\\ttwo", f"{plain[2]}\t\t\\xff", f"{last}\tput\tlines:b\tnow\t"]
    assert watches[1].lines == previous


def test_a_document_a_change_until_sigterm(one_node: str, fastkv_cli: Fastkv) -> None:
    first = changed(one_node, "json:a")
    watch = fastkv_cli.start("watch", "json:a", "--prev", "--json", f"--from={first}", "--endpoints", one_node)
    watch.wait_for("delete")
    watch.signal(signal.SIGTERM)
    assert watch.finish() == 0, watch.text
    created, replaced, deleted = map(json.loads, watch.lines)
    numbers = {"revision": first, "version": 1, "create_revision": first}
    assert created == {"kind": "put", "key": "json:a", "value": "one\ttwo", **numbers, "prev": None}
    assert (replaced["value_base64"], replaced["prev"]) == ("/w==", {"key": "json:a", "value": "one\ttwo", **numbers})
    assert (deleted["kind"], deleted["key"], deleted["revision"]) == ("delete", "json:a", first + 2)
    assert "value" not in deleted


def test_an_idle_watch_exits_when_its_output_is_closed(one_node: str, fastkv_cli: Fastkv) -> None:
    with connect(one_node) as kv:
        first = kv.put("pipe:a", "1")
    watch = fastkv_cli.open("watch", "pipe:a", "--from", str(first), "--endpoints", one_node)
    assert watch.stdout is not None
    assert watch.stdout.readline() == f"{first}\tput\tpipe:a\t1\n"
    watch.stdout.close()
    assert watch.wait(60) == 0


def test_a_command_for_each_change_one_at_a_time(one_node: str, fastkv_cli: Fastkv, tmp_path: Path) -> None:
    values = [b"text", "grüße\n".encode(), b"\xff\xfe", b"a\0b", b"x" * 200_000, b"fails", b"last"]
    with connect(one_node) as kv:
        first = kv.put("run:0", values[0])
        for number, value in enumerate(values[1:], start=1):
            kv.put(f"run:{number}", value)
        kv.delete("run:0")
    script = tmp_path / "handler"
    script.write_text(
        "echo begin $FASTKV_KIND $FASTKV_KEY $FASTKV_REVISION ${#FASTKV_VALUE} ${FASTKV_VALUE_BASE64-none}\n"
        f"cat > {shlex.quote(str(tmp_path))}/$FASTKV_KEY\necho end\n"
        '[ "$FASTKV_VALUE" != fails ]\n'
    )
    environ = {"FASTKV_ENDPOINTS": one_node, "FASTKV_VALUE": "of another", "LC_ALL": "C.UTF-8"}
    watch = fastkv_cli.start("watch", "--prefix", "run:", "--from", str(first), "--", "bash", str(script), **environ)
    watch.wait_for("begin delete")
    watch.signal(signal.SIGTERM)
    assert watch.finish() == 0
    begun = [number for number, line in enumerate(watch.lines[:-2]) if line.startswith("begin")]
    assert {watch.lines[number + 1] for number in begun} == {"end"}, watch.text
    lines = [line for line in watch.lines if line != "end"]
    told = ["4 none", "6 none", "0 //4=", "0 YQBi", "0 none", "5 none", "4 none"]
    expected = [f"begin put run:{number} {first + number} {said}" for number, said in enumerate(told)]
    expected.insert(6, f"error: bash exited with status 1 for revision {first + 5}, put run:5")
    assert lines == [*expected, f"begin delete run:0 {first + len(values)} 0 none"]
    assert [(tmp_path / f"run:{number}").read_bytes() for number in range(1, 7)] == values[1:]


def test_a_running_command_is_terminated_too(one_node: str, fastkv_cli: Fastkv) -> None:
    with connect(one_node) as kv:
        first = kv.put("slow:a", "1")
    script = "sleep 60 >/dev/null 2>&1 & trap 'kill $!; echo told; exit' TERM; echo begun; wait"
    watch = fastkv_cli.start(
        "watch", "slow:a", "--from", str(first), "--endpoints", one_node, "--", "bash", "-c", script
    )
    watch.wait_for("begun")
    watch.signal(signal.SIGTERM)
    assert (watch.finish(), watch.lines) == (0, ["begun", "told"])


def test_invalid_arguments_are_refused(one_node: str) -> None:
    for wrong in ((), ("a", "--prefix", "b"), ("a", "b"), ("a", "--", "/no/such/command"), ("a", "--from", "0")):
        assert run("watch", *wrong).exit_code == 2, wrong
    result = run("watch", "a", "--from", "99999999", "--endpoints", one_node, "--json")
    assert (result.exit_code, json.loads(result.stdout)["code"]) == (1, "FUTURE_REVISION")
