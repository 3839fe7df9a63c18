"""Commands about the connection and the server, whose replies are compared with those of Redis."""

import re

import pytest

from fastkv.version import REDIS_VERSION
from tests.api.redis.client import Client
from tests.api.redis.real_redis import RealRedis, installed

SAME = """
hello 4|hello x|hello 3 foo|hello 2 auth a|hello 2 setname|hello 2 auth foo bar|auth x|auth foo x|auth a b c
auth default x|select 0|select a|select -1|ping|ping a|ping a b|echo a|echo|reset|reset x|client|client foo
client id x|client getname|client setname|client list type foo|client list id a|client list foo|client list id
client kill 1.1.1.1:2|client kill id 999999|client kill id a|client kill id 0|client kill foo bar|client kill
client kill type foo|client kill skipme maybe id 1|client kill id|client reply foo|client no-evict on
client no-evict foo|client setname ab|client getname|client setname|reset|client getname|config foo|config get save
config get foo|config get appendon*|config get APPENDFSYN?|config set foo bar|config set databases 3|config set save
config set a b c|command foo|command getkeys ping x|command getkeys foo x|command getkeys get x y
command getkeys get a|command getkeys memory usage a|command docs nosuch|command info nosuch
command list filterby foo x|command list filterby pattern clien?|time a|flushdb foo|flushdb sync async|flushall async
flushdb SYNC|function flush|function flush foo|function foo|wait 1 -1|wait a 1|wait 1 a|wait 0 0|debug sleep 0
cluster info|acl whoami|object encoding k|object refcount k|object foo k|object encoding|memory usage k
memory usage k samples -1|memory usage k foo|memory usage k samples x|info nosuch|dbsize|set k 1|object encoding k
set k hello|object encoding k|object refcount k|dbsize|client pause|client pause x|client pause -1|client pause 0 foo
client pause 0 write all|client pause 0|client pause 0 WRITE|client unpause|client unpause x|asking
waitaof 1 0 0|waitaof 0 0 0|waitaof 2 0 0|waitaof x 0 0|waitaof 0 -1 0|waitaof 0 x 0|waitaof 0 0 -1|waitaof 0 0
client no-touch on|client no-touch OFF|client no-touch x|client kill maxage 0|client kill maxage x|client kill maxage
client kill maxage 9999|client kill user nobody|client kill user default|client setinfo a b|client setinfo LIB-VER é
module|module foo|config set maxmemory 1 maxmemory 2|config set daemonize yes|config get cluster-enabled
""".replace("\n", "|").strip("|").split("|")
MOVABLE_KEYS = """
eval s 2 a b c|eval s 0|evalsha s 3 a|lmpop 2 a b left|lmpop 9 a left|blmpop 0 1 a left|zunionstore d 2 a b weights 1 2
zdiff 2 a b|zinter x a|sintercard 1 a limit 1|bzmpop 0 2 a b min|xread count 1 block 0 streams a b 0 0|blpop a b 0
xread streams a b 0|xreadgroup group streams c noack streams a >|sort a get store store d|sort a|mset a 1 b 2
""".replace("\n", "|").strip("|").split("|")


@pytest.fixture(scope="module")
def redis(tmp_path_factory):
    server = RealRedis(tmp_path_factory.mktemp("redis"), options=["--appendonly", "yes", "--appendfsync", "always"])
    yield server
    server.close()


@installed
def test_replies_match_redis(conn: Client, redis: RealRedis) -> None:
    commands = [*SAME, *(f"command getkeys {command}" for command in MOVABLE_KEYS)]
    assert [(each, conn.raw(each)) for each in commands] == [(each, redis(*each.encode().split())) for each in commands]


@installed
@pytest.mark.parametrize("command", ["info", "info nosuch", "client info", "client list", "latency doctor"])
def test_text_is_a_verbatim_string_in_resp3(conn: Client, redis: RealRedis, command: str) -> None:
    conn("hello 3")
    redis(b"hello", b"3", connection=1)
    for reply in conn.raw(command), redis(*command.encode().split(), connection=1):
        assert re.match(rb"=\d+\r\ntxt:", reply)


def test_config_resetstat_resets_the_counters(served, conn):
    assert conn("config resetstat") == b"OK"
    served.connect("ping")
    assert b"total_connections_received:1\r" in conn("info stats")


def test_names_may_not_break_the_list_of_clients(conn: Client) -> None:
    for what in ("client setname", "hello 2 setname"):
        answer = conn(*what.split(), "a b")
        assert str(answer) == "ERR Client names cannot contain spaces, newlines or special characters."


def test_hello_changes_the_protocol_and_identifies_the_server(conn: Client) -> None:
    said = conn("hello 3 setname me")
    assert conn("client getname") == b"me"
    assert said == {
        b"server": b"redis",
        b"version": REDIS_VERSION.encode(),
        b"proto": 3,
        b"id": conn("client id"),
        b"mode": b"standalone",
        b"role": b"master",
        b"modules": [],
    }
    assert conn("reset") == b"RESET"
    assert conn.raw("client getname") == b"$-1\r\n"


def test_the_same_version_is_reported_everywhere(serve):
    client, text, number = serve().connect(), b"7.4.7", 0x070407
    assert b"redis_version:%b\r" % text in client("INFO server")
    assert client("HELLO")[3] == text
    assert client("EVAL return{redis.REDIS_VERSION,redis.REDIS_VERSION_NUM} 0") == [text, number]


def test_clients_are_listed_and_killed(served, conn):
    other = served.connect()
    other("client setname other")
    other("client setinfo lib-name redis-py")
    lines = [dict(field.split("=") for field in line.split()) for line in conn("client list").decode().splitlines()]
    assert [line["name"] for line in lines] == ["", "other"]
    assert lines[1]["lib-name"] == "redis-py"
    identifier = other("client id")
    assert other("client info").split()[:5] == conn("client", "list", "id", identifier).split()[:5]
    assert conn("client kill type normal") == 1
    assert other.ended()
    assert conn(f"client kill {conn.address}") == b"OK"
    assert conn.ended()


def test_info_has_what_clients_look_for(served, conn):
    conn("set k v")
    text = conn("info").decode()
    fields = dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
    assert fields["redis_version"] == REDIS_VERSION
    assert fields["loading"] == fields["cluster_enabled"] == "0"
    assert fields["db0"] == "keys=1,expires=0,avg_ttl=0"
    assert int(fields["used_memory"]) > 1 << 20
    assert fields["tcp_port"] == str(served.port)
    shown = b"# Replication\r\nrole:master\r\nconnected_slaves:0\r\nmaster_failover_state:no-failover\r\n"
    shown += b"master_repl_offset:%d\r\n" % conn("role")[1]
    shown += b"\r\n# Cluster\r\ncluster_enabled:0\r\n"
    assert conn("info CLUSTER replication") == shown


def test_every_command_is_described(conn: Client) -> None:
    conn("hello 3")
    described = conn("command")
    assert len(described) == conn("command count")
    documented = conn("command docs")
    assert len(documented) == len(described)
    assert documented[b"echo"][b"summary"] == b"ECHO message"
    assert documented[b"client"][b"subcommands"][b"client|id"][b"summary"] == b"CLIENT ID"


@pytest.mark.usefixtures("frozen_clock")
def test_time_increases_with_each_call_and_counts_microseconds(served, conn):
    script = "eval return(redis.call('time')) 0"
    served.node.pass_time(5)
    replies = conn.replies("time", script, script, script)
    replies += [*conn.replies("multi", "set k v", "time", "time", "exec")[-1][1:], conn("time")]
    now_ms = served.node.call(lambda: served.service.time_ms)
    served.node.pass_time(250e-6)
    times_us = [int(seconds) * 1_000_000 + int(rest) for seconds, rest in (*replies, conn(script))]
    assert times_us[0] // 1000 == now_ms
    assert [each - times_us[0] for each in times_us] == [*range(7), 250]
