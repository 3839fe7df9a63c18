"""The comparison benchmark: load names, parsing of tool output, the report and process handling."""

import json
import os
import shutil
import struct
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from bench.compare import __main__ as program
from bench.compare import h2load, report, resp, wrk
from bench.compare.etcd import Etcd
from bench.compare.fastkv_resp import FastKVResp
from bench.compare.grpc import field, framed, number_field
from bench.compare.loads import RESP_WRITES, Data, Load
from bench.compare.redis import REPLICAS, Redis, ReplicatedRedis
from bench.compare.redis_benchmark import _set_batches
from bench.compare.system import BenchmarkError, Measurement
from bench.processes import Servers
from tests.framework.cluster import TOLERANT_ELECTION_MS

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("put-c64x16", Load("put", 64, 16)),
        ("get-c1", Load("get", 1, 1)),
        ("http-get-c64", Load("http-get", 64, 1)),
        ("lease-get-c64", Load("lease-get", 64, 1)),
        ("txn-c64x16", Load("txn", 64, 16)),
        ("resp-hset-c50x16", Load("resp-hset", 50, 16)),
    ],
)
def test_load_name_round_trips(text: str, expected: Load) -> None:
    assert Load.parse(text) == expected
    assert str(expected) == text


@pytest.mark.parametrize("text", ["", "put", "scan-c1", "put-c0", "put-c1x0", "put-c1x99999", "put-c1x1x1", "xput-c1"])
def test_invalid_load_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"load|connections"):
        Load.parse(text)


def test_all_systems_use_the_same_key_and_value_sizes() -> None:
    data = Data(2500, 128)
    assert len(data.key(7)) == 16
    batches = list(_set_batches(data))
    assert [count for count, _ in batches] == [1000, 1000, 500]
    assert batches[0][1].startswith(b"*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000000\r\n$128\r\n" + b"v" * 128 + b"\r\n")


def test_grpc_body_is_framed_protobuf() -> None:
    message = field(1, b"k") + field(2, b"v" * 200) + number_field(3, 300)
    assert message == b"\x0a\x01k" + b"\x12\xc8\x01" + b"v" * 200 + b"\x18\xac\x02"
    assert framed(message) == b"\0" + struct.pack(">I", len(message)) + message


H2LOAD_OUTPUT = """
finished in 2.10s, 14291.74 req/s, 958.90KB/s
requests: 30010 total, 30010 started, 30000 done, 29990 succeeded, 10 failed, 3 errored, 0 timeout
status codes: 29980 2xx, 0 3xx, 10 4xx, 0 5xx
traffic: 1.97MB (2061158) total, 59.34KB (60768) headers (space savings 94.67%), 1009.27KB (1033492) data
"""


def scripted(monkeypatch: pytest.MonkeyPatch, output: str, log: str = "", code: int = 0) -> list[list[str]]:
    """Replace `subprocess.run` with a fake that prints `output`. Return the list that records its commands."""
    commands: list[list[str]] = []

    def run(command: list[str], **_: object) -> subprocess.CompletedProcess[str]:
        commands.append(command)
        for argument in command:
            if argument.startswith("--log-file="):
                Path(argument.partition("=")[2]).write_text(log)
        return subprocess.CompletedProcess(command, code, output, "error output")

    monkeypatch.setattr(subprocess, "run", run)
    return commands


@pytest.mark.sample
def test_h2load_command_and_output(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    log = "".join(f"1700000000\t200\t{took}\n" for took in range(1000, 0, -1))
    commands = scripted(monkeypatch, H2LOAD_OUTPUT, log)
    result = h2load.run(
        "http://x/", Load("put", 64, 16), 2.4, body=tmp_path / "b", headers=["a: b"], log=tmp_path / "l"
    )
    assert {"--duration=2", "--clients=64", "--max-concurrent-streams=16", "--header=a: b"} < set(commands[0])
    assert (result.throughput, result.succeeded, result.failed, result.body_bytes) == (14291.74, 29980, 13, 1033492)
    assert (result.percentile_us(50), result.percentile_us(99), result.percentile_us(100)) == (501, 991, 1000)


@pytest.mark.parametrize(("output", "code"), [("", 0), (H2LOAD_OUTPUT, 1), ("finished in 1.00s, 5 req/s, 1KB/s", 0)])
def test_h2load_failure_raises(monkeypatch: pytest.MonkeyPatch, output: str, code: int) -> None:
    scripted(monkeypatch, output, code=code)
    with pytest.raises(BenchmarkError, match="h2load failed"):
        h2load.run("http://x/", Load("get", 1, 1), 1)


def test_percentile_without_latencies_raises() -> None:
    with pytest.raises(BenchmarkError):
        h2load.Result(1.0, 1, 0, 1, 1.0, []).percentile_us(50)


def test_etcd_responses_are_checked_against_the_count() -> None:
    put, get, data = Load("put", 1, 1), Load("get", 1, 1), Data(10, 128)
    Etcd()._check(put, data, 1000, 0, 1000)
    Etcd()._check(get, data, 1000, 128_000, 0)
    with pytest.raises(BenchmarkError, match="999 writes"):
        Etcd()._check(put, data, 1000, 0, 999)
    with pytest.raises(BenchmarkError, match="without their values"):
        Etcd()._check(get, data, 1000, 40_000, 0)


WRK_OUTPUT = """Running 2s test @ http://x/
  1 threads and 64 connections
{"requests": 1010, "duration_us": 2000000, "bytes": 300000, "failed": 10, "p50": 800, "p99": 2000, "p999": 9000}
"""


def test_wrk_command_and_output(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    commands = scripted(monkeypatch, WRK_OUTPUT)
    result = wrk.run("http://x/", Load("http-put", 64, 1), 2.4, tmp_path, method="PUT", body='{"value": "v"}')
    assert {"--connections=64", "--duration=2s", "http://x/"} < set(commands[0])
    assert (result.throughput, result.succeeded, result.failed) == (500, 1000, 10)
    assert (result.p50_us, result.p99_us, result.p999_us, result.response_bytes) == (800, 2000, 9000, 300_000)
    script = (tmp_path / "wrk.lua").read_text()
    assert 'wrk.method = "PUT"' in script
    assert 'wrk.body = "\\123\\034value\\034\\058\\032\\034v\\034\\125"' in script


@pytest.mark.parametrize(
    ("output", "code", "text"),
    [("", 0, "wrk failed"), (WRK_OUTPUT, 1, "wrk failed"), (WRK_OUTPUT.replace(": 10,", ": 1010,"), 0, "no request")],
)
def test_wrk_failure_raises(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, output: str, code: int, text: str
) -> None:
    scripted(monkeypatch, output, code=code)
    with pytest.raises(BenchmarkError, match=text):
        wrk.run("http://x/", Load("http-get", 64, 1), 2, tmp_path, method="GET")


def test_http_pipelining_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(BenchmarkError, match="one request in flight"):
        wrk.run("http://x/", Load("http-get", 64, 2), 2, tmp_path, method="GET")


def measured(throughput: float, p99_us: float, p999_us: float | None = None) -> Measurement:
    return Measurement(throughput, p99_us / 2, p99_us, p999_us, 1, 1000, 2.0, 0.5, {"a": 0.01, "b": 0.02})


def test_rows_are_medians_and_ratios_are_paired_by_round() -> None:
    by_system = {
        "etcd": {"put-c1": [measured(100, 900), measured(90, 800), measured(300, 1000)]},
        "fastkv": {"put-c1": [measured(400, 100, 200), measured(500, 90, 300), measured(600, 110, 400)], "get-c1": []},
    }
    etcd, fastkv = report.rows(by_system, ["put-c1", "get-c1"])
    assert (etcd.system, etcd.throughput, etcd.lowest, etcd.highest, etcd.p99_us) == ("etcd", 100, 90, 300, 900)
    assert (etcd.ratio, etcd.lowest_ratio, etcd.highest_ratio) == (4, 2, 500 / 90)
    assert etcd.p99_ratio == pytest.approx(100 / 900)
    assert etcd.cpu_us_each == pytest.approx(30)
    assert etcd.tool_share == 0.25
    assert etcd.failed == 3
    assert etcd.p999_us is None
    assert (fastkv.ratio, fastkv.p99_ratio, fastkv.p999_us) == (None, None, 300)


def test_table_is_markdown() -> None:
    found = report.rows(
        {"etcd": {"put-c1": [measured(12345, 900)]}, "fastkv": {"put-c1": [measured(400, 100)]}}, ["put-c1"]
    )
    lines = report.table(found).splitlines()
    assert len(lines) == 4
    assert len({len(line) for line in lines}) == 1
    assert len({line.count("|") for line in lines}) == 1
    assert "12,345" in lines[2]
    assert "0.03" in lines[2]


def test_each_resp_load_has_its_own_start_and_the_order_alternates() -> None:
    loads = [Load.parse(name) for name in ("resp-set-c1", "put-c1", "get-c1", "resp-zadd-c1")]
    first, second = (
        [(system.name, *map(str, each)) for system, each in program.turns([ReplicatedRedis(), FastKVResp()], loads, n)]
        for n in range(2)
    )
    assert first == [
        ("fastkv-resp", "put-c1", "get-c1"),
        ("redis-replicated", "resp-set-c1"), ("fastkv-resp", "resp-set-c1"),
        ("redis-replicated", "resp-zadd-c1"), ("fastkv-resp", "resp-zadd-c1"),
    ]  # fmt: skip
    assert second == [first[i] for i in (0, 2, 1, 4, 3)]


@pytest.mark.e2e
@pytest.mark.needs("redis-server", "redis-benchmark")
def test_replicated_redis_is_compared_with_fastkv(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FastKVResp, "settings", {"raft": {"election_timeout_ms": TOLERANT_ELECTION_MS}})
    output = tmp_path / "result.json"
    options = ["--systems=redis-replicated,fastkv-resp", "--loads=resp-queue-c4x3", "--rounds=1", "--seconds=0.1"]
    assert program.main([*options, "--keys=100", f"--data-dir={tmp_path}", f"--output={output}"]) == 0
    replicated, ours = json.loads(output.read_text())["rows"]
    assert replicated["ratio"] == ours["throughput"] / replicated["throughput"]


@pytest.mark.needs("redis-server")
def test_resp_loads_reach_the_replicas_and_keep_their_data_bounded(tmp_path: Path) -> None:
    system = ReplicatedRedis()
    with Servers(tmp_path) as servers:
        system.start(tmp_path, servers)
        for name in *RESP_WRITES, "resp-get-c2":
            system.run(Load.parse(name), Data(200, 100), 0.05)
        with redis.Redis("127.0.0.1", system.port) as primary:
            assert primary.info()["connected_slaves"] == len(REPLICAS)
            assert primary.info("commandstats")["cmdstat_wait"]["calls"] > len(RESP_WRITES)
            assert (len(primary.keys("key:*")), len(primary.keys("hash:*")), primary.zcard("scores")) == (200,) * 3
            assert (primary.hlen(f"hash:{199:012}"), primary.strlen(f"key:{199:012}")) == (10, 100)
            assert 200 <= primary.llen("list") <= 202       # the warm-up and the run may each end with a push
            assert 200 <= primary.llen("jobs:waiting") == len(primary.keys("job:*")) <= 202


@pytest.mark.needs("redis-server")
def test_resp_load_fails_if_its_data_is_missing(tmp_path: Path) -> None:
    system = Redis()
    with Servers(tmp_path) as servers:
        system.start(tmp_path, servers)
        with pytest.raises(BenchmarkError, match="found no data"):
            resp.run(system.port, servers, Load.parse("resp-get-c1"), resp.DATA, 0.05)


def test_invalid_options_exit_with_status_2() -> None:
    for wrong in (["--systems", "mongodb"], ["--loads", "scan-c1"], ["--rounds", "0"]):
        with pytest.raises(SystemExit) as ended:
            program.parse(wrong)
        assert ended.value.code == 2


def test_missing_dependencies_are_listed(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(shutil, "which", lambda name: None)
    monkeypatch.setattr("bench.compare.etcd.find_binary", lambda: None)
    assert program.main(["--systems", "etcd,redis"]) == 2
    output = capsys.readouterr().err
    assert all(word in output for word in ("etcd-server", "nghttp2-client", "redis-server", "Debian: wrk"))


def test_servers_are_monitored_and_stopped(tmp_path: Path) -> None:
    program_text = """if True:
        import signal, time
        while time.process_time() < 0.2:
            pass
        print("up", flush=True)
        signal.pause()
    """
    with Servers(tmp_path) as servers:
        servers.start("one", [sys.executable, "-c", program_text])
        servers.until(lambda: "up" in (tmp_path / "one.log").read_text())
        process = servers._processes["one"]
        assert 0.1 < servers.cpu_seconds()["one"] < 5
        assert servers.resident_bytes()["one"] > 1 << 20
    assert process.returncode is not None


def test_servers_are_stopped_on_sigterm(tmp_path: Path) -> None:
    program_text = f"""if True:
        import sys, time
        from pathlib import Path
        from bench.processes import Servers
        with Servers(Path({str(tmp_path)!r})) as servers:
            servers.start("sleeper", [sys.executable, "-c", "import time; time.sleep(600)"])
            print(servers._processes["sleeper"].pid, flush=True)
            for _ in range(6000):       # a signal that arrives just before a sleep does not interrupt it
                time.sleep(0.1)
    """
    running = subprocess.Popen([sys.executable, "-c", program_text], stdout=subprocess.PIPE, text=True, cwd=ROOT)
    assert running.stdout is not None
    pid = int(running.stdout.readline())
    running.terminate()
    assert running.wait(60) == 128 + 15
    running.stdout.close()
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_exited_server_is_reported_with_its_log(tmp_path: Path) -> None:
    servers = Servers(tmp_path)
    servers.start("one", [sys.executable, "-c", "print('no such disk')"])
    with pytest.raises(ChildProcessError, match="no such disk"), servers:
        servers.until(lambda: False)


def test_baseline_flag_adds_to_baseline_resp() -> None:
    assert program.parse(["--systems", "baseline-resp", "--baseline"]).systems == "baseline-resp,baseline"
