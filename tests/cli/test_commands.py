"""What the commands print, and with which status they end."""

import json
import re
from pathlib import Path
from unittest import mock

import click
import pytest
import yaml

import fastkv.cli.item_format
import fastkv.cli.kv
from fastkv.cli import cli
from fastkv.cli.hints import hint_for
from fastkv.cli.local_cluster.plan import DEFAULT_CLUSTER
from fastkv.client import Client
from fastkv.errors import FastKVError, InvalidKey, OutcomeUnknown, PreconditionFailed, Timeout, Unavailable
from fastkv.version import PROTOCOL_VERSION
from tests.cli.in_process import every_command, run
from tests.framework.in_process import InProcessNode, running_node

ROOT = Path(__file__).parent.parent.parent


# -- keys and values -------------------------------------------------------------------------------------------------


def test_a_file_gets_the_value_itself_and_a_terminal_a_text(
    store: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.put_many({b"k": b"\x89PNG\r\n\x1a\n\x00\\\xc2\x85\xff"})
    assert run("get", "k").stdout_bytes == store.get("k").value
    monkeypatch.setattr(fastkv.cli.kv, "on_terminal", lambda: True)
    assert run("get", "k").stdout == "\\x89PNG\\r\n\\x1a\n\\x00\\\\u0085\\xff\n"
    assert run("get", "k", "--raw").stdout_bytes == store.get("k").value


def test_get_json_has_the_numbers(store: Client) -> None:
    for key, value in (("b", b"\xff"), ("k", b"old"), ("k", b"v")):
        store.put(key, value)
    numbers = {"revision": 3, "version": 2, "create_revision": 2}
    assert json.loads(run("get", "k", "--json").stdout) == {"key": "k", "value": "v", **numbers}
    assert json.loads(run("get", "b", "--json").stdout)["value_base64"] == "/w=="


@pytest.mark.parametrize("command", ["get", "del"])
def test_a_missing_key_is_exit_status_3(store: Client, command: str) -> None:
    result = run(command, "none")
    assert (result.exit_code, result.stdout, result.stderr) == (3, "", "error: key not found: none\n")
    result = run(command, "none", "--json")
    assert result.exit_code == 3
    assert json.loads(result.stdout) == {"error": "key not found: none", "code": "KEY_NOT_FOUND", "key": "none"}


def test_an_empty_value_is_a_value(store: Client) -> None:
    assert run("put", "k", "").exit_code == 0
    result = run("get", "k")
    assert (result.exit_code, result.stdout) == (0, "")


def test_put_from_standard_input_or_a_file_keeps_every_byte(store: Client, tmp_path: Path) -> None:
    data = bytes(range(256))
    result = run("put", "k", "-", stdin=data)
    assert (result.exit_code, result.stdout) == (0, "revision 1\n")
    assert run("put", "l", "--file", "-", stdin=data).exit_code == 0
    (tmp_path / "f").write_bytes(data)
    assert run("put", "m", "--file", str(tmp_path / "f")).exit_code == 0
    assert [item.value for item in store.scan()] == [data] * 3
    for text in ("", "-", "--all", "-h"):
        assert run("put", "n", "--value", text, stdin=b"not this").exit_code == 0
        assert store.get("n").value == text.encode()
    for wrong in (("put", "k"), ("put", "k", "v", "--file", "-"), ("put", "k", "--file", str(tmp_path))):
        assert run(*wrong).exit_code == 2


def test_put_and_del_pass_the_condition_on(store: Client) -> None:
    assert [run("put", "k", "v", "--if-revision", revision).exit_code for revision in ("0", "0", "-1")] == [0, 1, 2]
    assert [run("del", "k", "--if-revision", revision).stdout for revision in "21"] == ["", "deleted\n"]
    store.put("k", "v")
    assert json.loads(run("del", "k", "--json").stdout) == {"key": "k", "deleted": True}


def test_a_ttl_accepts_duration_units(own_node: InProcessNode) -> None:
    own_node.stop_clock()
    for text, seconds in {"30s": 30, "5min": 300, "500ms": 0.5, "1.5": 1.5, "1 h": 3600, "7d": 604800}.items():
        assert run("put", "k", "v", "--ttl", text).exit_code == 0
        assert own_node.get("k")[1]["ttl"] == seconds


def test_previous_values_and_historical_reads(store: Client) -> None:
    store.put("k", "before")
    assert run("put", "k", "after", "--prev").stdout == run("get", "k", "--revision", "1").stdout == "before"
    assert run("scan", "--revision", "1").stdout == "k\tbefore\n"
    future = json.loads(run("get", "k", "--revision", "9", "--json").stdout)
    assert (future["code"], future["revision"]) == ("FUTURE_REVISION", 2)


def test_a_prefix_is_deleted_at_one_revision(store: Client) -> None:
    before = store.put_many({f"many:{number}": "v" for number in range(300)} | {"other": "v"}).revision
    assert json.loads(run("del", "--prefix", "many:", "--json").stdout) == {"prefix": "many:", "deleted": 300}
    assert store.put("other", "w") == before + 2
    assert run("del", "--prefix", "many:").stdout == "0 deleted\n"


@pytest.mark.parametrize("text", ["0", "-1", "", "5x", "5:00", "nan", "101000000h", "1e400"])
def test_an_invalid_ttl_is_refused(text: str) -> None:
    result = run("put", "k", "v", f"--ttl={text}")
    assert result.exit_code == 2
    assert "as in 30s, 500ms or 5min" in result.stderr


def test_ttl_and_lease_are_mutually_exclusive() -> None:
    assert run("put", "k", "v", "--lease", "9", "--ttl", "1").exit_code == 2
    assert run("put", "k", "v", "--lease", "0").exit_code == 2


@pytest.mark.parametrize("has_lease", [True, False])
def test_the_remaining_ttl_is_shown(own_node: InProcessNode, monkeypatch: pytest.MonkeyPatch, has_lease: bool) -> None:
    monkeypatch.setattr(fastkv.cli.item_format, "time", mock.Mock(monotonic=lambda: 5.0))
    own_node.stop_clock()
    lease = own_node.request("POST", "/lease", {"ttl": 10})[1]["lease"] if has_lease else None
    run("put", "k", "v", f"--lease={lease}" if has_lease else "--ttl=10")
    own_node.pass_time(7.5)
    for command in (("get", "k"), ("scan",)):
        answer = json.loads(run(*command, "--json").stdout)
        assert (answer.get("lease"), answer["ttl"]) == (lease, 2.5)
        assert "ttl" not in json.loads(run(*command, "--json", "--revision", "1").stdout)
    assert run("scan").stdout == "k\tv\n", "a script gets only the key and the value"
    monkeypatch.setattr(fastkv.cli.item_format, "on_terminal", lambda: True)
    assert run("scan").stdout == "k\tv\t(2.5 s left)\n"


def test_scan_prints_one_line_a_key_whatever_is_in_it(store: Client) -> None:
    store.put_many({b"a\nb": b"one\ttwo", b"c": b"\xff", b"d": "ü".encode()})
    assert run("scan").stdout.splitlines() == ["a\\nb\tone\\ttwo", "c\t\\xff", "d\tü"]
    assert run("scan", "--keys-only").stdout.splitlines() == ["a\\nb", "c", "d"]
    lines = [json.loads(line) for line in run("scan", "--json").stdout.splitlines()]
    assert [line["key"] for line in lines] == ["a\nb", "c", "d"]
    assert lines[1]["value_base64"] == "/w=="


def test_scan_output_is_unambiguous(store: Client) -> None:
    values = (b"\n", b"\\n", b"\\\n", b"\xff", b"\\xff", "\xad".encode(), b"\xad", b"C:\\new", "\u200b".encode())
    store.put_many({b"%d" % number: value for number, value in enumerate(values)})
    printed = [line.partition("\t")[2] for line in run("scan").stdout.splitlines()]
    assert printed == [
        r"\n", r"\\n", r"\\\n", r"\xff", r"\\xff", r"\u00ad", r"\xad", r"C:\\new", r"\u200b",
    ]  # fmt: skip


def test_scan_passes_its_options_on(store: Client) -> None:
    store.put_many(dict.fromkeys(["a", "b1", "b2", "b3", "c"], "v"))
    assert run("scan", "b", "--limit", "2", "--reverse", "--keys-only", "--consistency", "stale").stdout == "b3\nb2\n"
    assert run("scan", "--start", "b3", "--end", "c").stdout == "b3\tv\n"
    assert run("scan", "x", "--start", "a").exit_code == 2


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (Unavailable("no node answers"), 4),
        (Timeout("too late"), 4),
        (OutcomeUnknown("no answer"), 5),
        (PreconditionFailed("it is at revision 9", revision=9), 1),
        (InvalidKey("a key has at least one byte"), 2),
    ],
)
def test_errors_have_a_line_a_hint_a_code_and_a_status(monkeypatch, error: FastKVError, status: int) -> None:
    monkeypatch.setattr(fastkv.cli.kv, "connect", mock.Mock(side_effect=error))
    for arguments in (("put", "k", "v"), ("get", "k"), ("del", "k"), ("scan",)):
        result = run(*arguments)
        said = f"error: {error}\nhint: {hint_for(error.code)}\n"
        assert (result.exit_code, result.stdout, result.stderr) == (status, "", said)
        result = run(*arguments, "--json")
        assert (result.exit_code, result.stderr) == (status, "")
        answer = json.loads(result.stdout)
        assert (answer["error"], answer["code"], answer["hint"]) == (str(error), error.code, hint_for(error.code))
        assert answer.get("revision") == getattr(error, "revision", None)


def test_endpoints_come_from_the_flag_before_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fastkv.cli.kv, "connect", connect := mock.Mock(side_effect=Unavailable()))
    run("get", "k", env={"FASTKV_ENDPOINTS": None})
    run("get", "k", env={"FASTKV_ENDPOINTS": "a:1,b:2"})
    run("get", "k", "--endpoints", "c:3", "--timeout", "0.5", env={"FASTKV_ENDPOINTS": "a:1,b:2"})
    asked = [(*call.args, call.kwargs["timeout"]) for call in connect.call_args_list]
    assert asked == [("localhost:9001,localhost:9002,localhost:9003", 5.0), ("a:1,b:2", 5.0), ("c:3", 0.5)]
    for bad in ("", "a:x", "a:0", "a:70000"):
        result = run("get", "k", "--endpoints", bad)
        assert result.exit_code == 2, bad
        assert "--endpoints" in result.stderr


# -- all of them -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("command", [(), *every_command()], ids=" ".join)
def test_every_help_has_an_example_that_is_itself_well_formed(command: tuple[str, ...]) -> None:
    result = run(*command, "--help")
    assert (result.exit_code, "\x1b" in result.output) == (0, False)
    example = result.stdout.partition("Example:\n")[2].partition("\n\n")[0]
    lines = [line.strip() for line in example.splitlines()]
    assert lines, "no example"
    for line in lines:
        words = re.split(r" (?:[<>|]|--) ", re.sub(r".* \| (?=fastkv )", "", line))[0].split()
        assert words[0] == "fastkv"
        known: click.Command = cli
        while isinstance(known, click.Group):
            found = known.get_command(click.Context(known), words[1])
            assert found is not None, words[1]
            known, words = found, words[1:]
        options = {name for parameter in known.params for name in parameter.opts}
        assert {word for word in words if word.startswith("--")} <= options


@pytest.mark.parametrize("arguments", ["no-such", "get", "put k", "get k --no-such", "cluster x"])
def test_wrong_usage_is_exit_status_2(arguments: str) -> None:
    result = run(*arguments.split())
    assert result.exit_code == 2
    assert "Usage: fastkv" in result.stderr


def test_version() -> None:
    text = run("version").stdout
    answer = json.loads(run("version", "--json").stdout)
    assert text.startswith(f"fastkv {answer['version']} ")
    assert answer["protocol"] == PROTOCOL_VERSION


def test_serve_refuses_a_bad_configuration_with_status_2(tmp_path: Path) -> None:
    path = tmp_path / "c.yaml"
    path.write_text("raft:\n  election_timout_ms: 1\n")
    result = run("serve", "--config", str(path))
    assert result.exit_code == 2
    assert result.stderr.startswith(f"error: {path}:2: raft.election_timout_ms: unknown key")
    assert result.stderr.count("\n") == 1
    result = run("serve", "--host", "0.0.0.0", env={"KV_CONFIG": None})
    assert result.exit_code == 2
    assert "insecure" in result.stderr


def test_without_a_file_cluster_up_is_the_cluster_of_the_file() -> None:
    assert yaml.safe_load((ROOT / "config/multi-node-cluster.yaml").read_text()) == DEFAULT_CLUSTER


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("--base-raft-port", "65535"), "3 ports starting at 65535 are not all within"),
        (("--base-raft-port", "900"), "--base-http-port: 3 ports starting at -20"),
        (("--base-raft-port", "9001", "--base-http-port", "9003"), "the ranges overlap"),
        (("--config", "/no/such.yaml"), "cannot read the configuration /no/such.yaml"),
    ],
)
def test_a_plan_that_cannot_work_is_refused_with_status_2(
    arguments: tuple[str, ...], said: str, tmp_path: Path
) -> None:
    result = run("cluster", "up", "--data-dir", str(tmp_path / "data"), *arguments)
    assert result.exit_code == 2, result.output
    assert said in result.stderr
    assert not (tmp_path / "data").exists()


# -- bench -----------------------------------------------------------------------------------------------------------


def test_bench_offers_every_workload() -> None:
    from fastkv.cli.bench import WORKLOADS
    from fastkv.loadgen.runner import MIXES

    assert tuple(MIXES) == WORKLOADS


def test_bench_reports_and_removes_its_keys(store: Client) -> None:
    result = run("bench", "--connections", "4", "--depth", "2", "--count", "100", "--rate", "5000")
    assert result.exit_code == 0, result.output
    for line in ("5,000 operations/s scheduled", r"operations/s \(100 in ", r"p99.9 +[\d,.]+ .?s"):
        assert re.search(line, result.stdout)
    assert not list(store.scan())


def test_bench_loads_the_keys_first_when_asked(own_node: InProcessNode) -> None:
    answer = json.loads(run("bench", "--workload=reads", "--fill", "--keys=50", "--seconds=0.1", "--json").stdout)
    assert (answer["leader"], answer["workload"], answer["missing"]) == (own_node.endpoint, "reads", 0)


def test_bench_fails_if_operations_failed(tmp_path: Path) -> None:
    with running_node(tmp_path, limits={"value_bytes": 1}) as node:
        result = run("bench", "--count", "3", "--endpoints", node.endpoint)
    assert (result.exit_code, "VALUE_TOO_LARGE: 3" in result.stdout) == (1, True), result.output
