"""SLOWLOG, LATENCY, MONITOR and the statistics of INFO on one node. `tests/e2e/test_diagnosis.py` has a cluster."""

import pytest

from fastkv.service.reports.request_metrics import Distribution
from tests.api.redis.client import OK
from tests.reference.resp import encode


@pytest.fixture
def served(serve):
    return serve()      # most of these tests change its settings


def test_the_slow_log_names_the_client_and_abbreviates(served):
    client = served.connect()
    client.replies("CLIENT SETNAME worker", "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 3")
    client.replies(f"SET k {'v' * 200}", "MGET" + " k" * 40, "WATCH w", "AUTH secret")
    ((_, many, long),) = client.replies("SLOWLOG GET")
    address = client.address.encode()
    assert long[3:] == [[b"SET", b"k", b"v" * 128 + b"... (72 more bytes)"], address, b"worker"]
    assert many[3] == [b"MGET", *[b"k"] * 30, b"... (10 more arguments)"]
    *_, (entry,) = client.replies("MULTI", "INCR n", "HSET h f v", "EXEC", "SLOWLOG GET 1")
    assert entry[3:] == [[b"EXEC", b"INCR n", b"HSET h"], address, b"worker"]
    assert client.replies("PING", "SLOWLOG GET 1")[1][0][3] == [b"PING"]
    off = "CONFIG SET slowlog-log-slower-than -1"
    assert client.replies(off, "SLOWLOG RESET", "GET n", "SLOWLOG LEN") == [b"OK", b"OK", b"1", 0]


def test_monitor_shows_both_paths_and_scripts_but_no_password(served):
    viewer, client = served.connect(), served.connect()
    client.replies("PING")
    assert viewer.replies("MONITOR") == [b"OK"]
    secrets = "AUTH u secret", "HELLO 2 AUTH u secret", "secret", "MIGRATE h 1 k 0 1 AUTH secret"
    client.replies(*secrets, encode([b"SET", b"k", b'"\r\n\xff']), "EVAL redis.call('del','k') 0")
    lines = viewer.answers(5)
    assert [line.partition(b"] ")[2] for line in lines] == [
        b'"AUTH" "(redacted)" "(redacted)"', b'"HELLO" "2"' + b' "(redacted)"' * 3, rb'"SET" "k" "\"\r\n\xff"',
        b'"EVAL" "redis.call(\'del\',\'k\')" "0"', b'"del" "k"',
    ]  # fmt: skip
    assert b" [0 lua] " in lines[-1]


@pytest.mark.parametrize("role", [{"read": ["*"], "rights": ["status"]}, {"read": ["a*"], "rights": ["log"]}])
def test_other_clients_requests_need_the_right_and_all_keys(secured, role):
    assert secured.bob(**role).replies("monitor", "slowlog get") == ["NOPERM"] * 2


def test_settings_need_a_right_and_a_valid_value(secured):
    assert "one of debug" in str(secured.login()("config set slowlog-max-len 5 loglevel loud"))
    replies = secured.bob(rights=["status"]).replies("config set slowlog-max-len 5", "config get slowlog-max-len")
    assert replies == ["NOPERM", [b"slowlog-max-len", b"128"]]


@pytest.mark.parametrize("name", ["commandlog-execution-slower-than", "logging.slow_log_us"])
def test_a_setting_also_has_valkey_s_name_and_its_own(conn, name):
    conn.replies("hello 3", f"config set {name} 2ms")
    assert conn(f"config get slowlog-log-* {name}") == {b"slowlog-log-slower-than": b"2000", name.encode(): b"2000"}


def test_latency_keeps_the_spikes_above_the_threshold(served, conn):
    conn.replies("config set latency-monitor-threshold 100000", "latency reset")       # a busy machine has real spikes
    for event, seconds in (("command", 99), ("event-loop-stall", 250)):
        served.service.latency.add(event, seconds)
    ((name, at, *durations),) = conn("latency latest")
    assert (name, durations) == (b"event-loop-stall", [250_000] * 2)
    assert conn("latency history event-loop-stall") == [[at, 250_000]]
    assert b"250000 ms" in conn("latency doctor")
    assert b"250000 ms #" in conn("latency graph event-loop-stall")
    assert (conn("latency reset"), conn("latency latest")) == (1, [])


def test_info_counts_what_clients_have_done(served):
    client, other = served.connect(), served.connect()
    client.replies("GET before", "CONFIG RESETSTAT")
    commands = "SET a x", "SETEX b 9 x", "MGET a b c", "INCR a", "LLEN a", "GET a"
    client.replies(*commands)
    (info,) = other.replies("INFO all")
    fields = dict(line.split(":", 1) for line in info.decode().split("\r\n") if ":" in line)
    sent = sum(len(encode(each.encode().split())) for each in (*commands, "INFO all"))
    expected = {"keyspace_hits": "4", "keyspace_misses": "1", "total_commands_processed": "7"}
    expected |= {"errorstat_ERR": "count=1", "errorstat_WRONGTYPE": "count=1", "total_error_replies": "2"}
    assert fields.items() >= {*expected.items(), ("total_net_input_bytes", str(sent))}
    assert {fields[f"cmdstat_{name}"][:8] for name in ("set", "setex", "get", "config")} == {"calls=1,"}
    assert fields["cmdstat_incr"].endswith("rejected_calls=0,failed_calls=1")
    clients, histogram = other.replies("CLIENT LIST", "LATENCY HISTOGRAM get")
    assert [word for word in clients.split() if word.startswith(b"cmd=")] == [b"cmd=get", b"cmd=client|list"]
    assert (histogram[0], histogram[1][1], histogram[1][3][-1]) == (b"get", 1, 1)


def test_info_counts_the_commands_of_scripts_and_the_kinds_of_clients(served, conn):
    conn("eval", "redis.call('set', 'k', 'v') redis.pcall('incr', 'k') redis.call('incr', 'n')", 0)
    served.service.scripts.budget_bytes = 10
    conn("script load return"), conn("watch a b"), served.connect()("subscribe c")
    assert set(conn("info all").decode().splitlines()) > {
        "cmdstat_incr:calls=2,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=1", "evicted_scripts:1",
        "used_memory_scripts_eval:6", "pubsub_clients:1", "watching_clients:1", "total_watched_keys:2", "# Modules",
    }  # fmt: skip


def test_latencystats_has_the_percentiles_since_the_reset(served, conn):
    observe = served.server.clients.stats.sessions.observe
    observe("redis_hget", "OK", 5.0), observe("redis_hset", "OK", 5.0)
    conn("config resetstat")
    for seconds in [0.0008] * 50 + [0.008] * 50:
        observe("redis_hget", "OK", seconds)
    assert [line for line in conn("info latencystats").splitlines() if b"config" not in line] == [
        b"# Latencystats", b"latency_percentiles_usec_hget:p50=1000.000,p99=9900.000,p99.9=9990.000",
    ]  # fmt: skip
    assert Distribution((1.0, 2.0), [0, 0, 1]).percentile(50) == 2.0


def test_a_viewer_that_loses_its_right_is_disconnected(secured):
    viewer = secured.bob(read=["*"], rights=["log"])
    assert viewer("monitor") == OK
    secured.change_users(set="role", name="web", rights=[])
    assert viewer.ended()
