"""Commands on keys from a client without a cluster mode, whose node is in another shard than the keys."""

from contextlib import ExitStack, closing

import pytest

from tests.api.redis.client import OK, Client
from tests.framework.clients import ADMIN, PASSWORD
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.shards.deployment import HIGH, LOW, MIDDLE, cluster_port

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("three shards")]

QUEUED = b"QUEUED"


@pytest.fixture(params=["into three nodes", "from a follower"])
def ways(request, shards):
    """A node, a tag of its own shard, and one of another."""
    a, _, c = shards.clusters
    return (c.leader(), HIGH, LOW) if request.param == "into three nodes" else (a.followers()[0], LOW, HIGH)


@pytest.fixture
def connect(ways):
    node = ways[0]

    def connect(user=ADMIN.name, password=ADMIN.password, port=node.raft_port):
        client = stack.enter_context(closing(Client(port, node.tls)))
        assert client("auth", user, password) == OK
        return client

    with ExitStack() as stack:
        yield connect


def test_commands_reach_their_shard_with_the_database_and_the_protocol(shards, ways, connect):
    node, _, far = ways
    client = connect()
    assert client.replies(f"set {far} 0", "select 3", f"hset {far} f v", f"get {far}") == [OK, OK, 1, "WRONGTYPE"]
    client("hello 3")
    assert client.raw(f"hgetall {far}") == b"%1\r\n$1\r\nf\r\n$1\r\nv\r\n"
    assert client.raw(f"get {far}none") == b"_\r\n"
    with shards.redis() as routed:
        assert routed.get(far) == b"0"
    assert connect(port=cluster_port(node)).replies(f"get {far}") == ["MOVED"]


def test_a_pipeline_across_shards_has_its_replies_in_order(connect):
    totals, commands, expected = [0] * 7, [], []
    for number in range(300):
        commands += [f"incrby k{number % 7} {number}", "ping", f"get k{number % 7}"]
        totals[number % 7] += number
        expected += [totals[number % 7], b"PONG", b"%d" % totals[number % 7]]
    assert connect().replies(*commands) == expected


def test_a_write_is_never_seen_before_an_earlier_one_on_another_shard(ways, connect):
    _, near, far = ways
    writer, reader = connect(), connect()
    writer.send(*(f"incr {tag}" for _ in range(300) for tag in (far, near)))
    second = 0
    while second < 300:
        second, first = (int(each or 0) for each in reader.replies(f"get {near}", f"get {far}"))
        assert first >= second


def test_a_pipeline_for_one_shard_travels_in_few_batches(shards, ways, connect):
    _, _, far = ways
    owner = shards.clusters[0 if far == LOW else 2].leader()
    client, before = connect(), owner.metric("raft_applied_index")
    assert client.replies(*[f"incr {far}"] * 2000) == list(range(1, 2001))
    assert owner.metric("raft_applied_index") - before < 100


def test_large_replies_arrive_whole(ways, connect):
    _, _, far = ways
    value, clients = bytes(range(256)) * 4000, [connect() for _ in range(10)]
    for number, client in enumerate(clients):
        assert client("set", f"{far}{number}", value) == OK

    def read_all(*commands):
        """Return whether all were executed. On a busy machine, the transfer can outlast the timeout."""
        for number, client in enumerate(clients):
            client.send(*(f"{command} {far}{number}" for command in commands))
        replies = [reply for client in clients for reply in client.answers(len(commands))]
        errors = [reply for reply in replies if reply != value]
        assert [repr(reply)[:200] for reply in errors if not str(reply).startswith("NOTDONE ")] == []
        return not errors

    eventually(lambda: read_all("get", "get"))
    assert read_all("getdel")


def test_transactions(ways, connect):
    _, near, far = ways
    client = connect()
    assert client.replies("multi", f"incr {far}a", f"incr {far}b", "exec") == [OK, QUEUED, QUEUED, [1, 1]]
    assert client.replies("multi", "select 2", f"incr {far}a", "exec", "select 0")[3] == [OK, 1]
    assert client.replies("multi", f"incr {far}a", f"incr {near}", "exec")[-1] == "CROSSSLOT"
    assert client.replies("multi", f"incr {far}a", f"del {far}a {near}", "exec")[-2:] == ["CROSSSLOT", "EXECABORT"]
    assert client.replies(f"mset {far}a 9 {near} 9", f"mget {far}a {near}") == ["CROSSSLOT", [b"1", None]]


def test_watch(ways, connect):
    _, near, far = ways
    client, other = connect(), connect()
    transaction = "multi", f"incr {far}b", "exec"
    assert client.replies(f"watch {far}a", *transaction)[-1] == [1]
    assert client(f"watch {far}a") == OK
    assert other.replies(f"set {far}a 1", f"del {far}a") == [OK, 1]
    assert client.replies(*transaction)[-1] is None
    assert client.replies(f"watch {far}a", f"set {far}a 1", "multi", "ping", "exec")[-1] is None
    assert client.replies(f"watch {near}", *transaction, f"get {far}b")[-2:] == ["CROSSSLOT", b"1"]


def test_scripts(ways, connect):
    _, near, far = ways
    client = connect()
    name = client("script", "load", f"return redis.call('incr', KEYS[1]) -- {near}")
    assert client.replies(("evalsha", name, 1, far), "multi", ("evalsha", name, 1, far), "exec")[::3] == [1, [2]]
    reading = client("script", "load", f"return redis.call('get', KEYS[1]) -- {near}")
    assert client("evalsha_ro", reading, 1, far) == b"2"
    undeclared = "eval", "return redis.call('incr', ARGV[1])", 0, far
    assert client.replies(undeclared, f"get {far}", undeclared, f"incr {near}") == [3, b"3", 4, 1]
    assert client.replies(("evalsha", "0" * 40, 1, far)) == ["NOSCRIPT"]
    both = "redis.call('incr', KEYS[1]) return redis.call('incr', ARGV[1])"
    assert client.replies(("eval", both, 1, far, near), f"get {far}") == ["CROSSSLOT", b"4"]


@pytest.mark.parametrize("command", ["keys *", "scan 0", "dbsize", "randomkey", "flushdb", "flushall", "keys {c}*"])
def test_a_script_never_takes_one_shard_for_the_store(ways, connect, command):
    client, script = connect(), "redis.call('set', KEYS[1], 1) return redis.pcall(unpack(ARGV))"
    for tag in ways[1:]:
        assert client.replies(("eval", script, 1, tag, *command.split()), f"exists {tag}") == ["CROSSSLOT", 0]
        assert client("eval", script, 1, tag, "keys", f"{tag}*") == [tag.encode()]


def test_config_set_does_not_change_one_shard_silently(connect):
    client = connect()
    assert client.replies("config set timeout 0 maxmemory 0", "config set notify-keyspace-events KEA") == [OK, OK]
    for change in "maxmemory 1gb", "timeout 60", "slowlog-max-len 5":
        assert "would change only shard" in str(client(f"config set {change}"))
    assert client("config get maxmemory") == [b"maxmemory", b"0"]


def test_keys_in_many_slots(connect):
    client, keys = connect(), [f"key:{number}" for number in range(1500)]
    assert set(client.replies(*(("set", key, f"\r\n$-1{key}") for key in keys[::2]))) == {OK}
    expected = [f"\r\n$-1{key}".encode() if at % 2 == 0 else None for at, key in enumerate(keys)]
    assert client("mget", *keys, keys[0]) == [*expected, expected[0]]
    client("hello 3")
    assert client.raw("mget", *keys[1:4:2]) == b"*2\r\n_\r\n_\r\n"
    assert [client(name, *keys, keys[0]) for name in ("exists", "touch")] == [751, 751]
    assert [client("del", *keys[:500], keys[0]), client("unlink", *keys), client("exists", *keys)] == [250, 500, 0]


def test_the_other_shard_checks_the_permissions_of_the_caller(shards, ways, connect):
    _, near, far = ways
    name = f"limited{near[1]}"
    add_user(shards.clusters[0], name, password=PASSWORD, read=[f"{far}*", f"{near}*"], write=[f"{far}mine*"])
    client = connect(name, PASSWORD)
    assert connect().replies(f"set {near} 1", f"set {MIDDLE} 1") == [OK, OK]
    replies = client.replies(f"set {far}mine 1", f"set {far}other 1", f"get {MIDDLE}", f"get {far}mine")
    assert replies == [OK, "NOPERM", "NOPERM", b"1"]
    assert client.replies(f"del {far}mine {near}", f"mget {far}mine {near}") == ["NOPERM", [b"1", b"1"]]


def test_blocking_commands(ways, connect):
    _, _, far = ways
    worker, other = connect(), connect()
    replies = worker.replies(f"brpop {far}q 0.05", f"rpush {far}q a", f"brpop {far}q 0.001")
    assert replies == [None, 1, [far.encode() + b"q", b"a"]]
    worker.send(f"xread block 0 streams {far}s $", f"blmove {far}q {far}r left left 0", f"llen {far}r")
    other.until_blocked(1)
    assert other(f"xadd {far}s 1-1 f v") == b"1-1"
    assert worker.answer() == [[far.encode() + b"s", [[b"1-1", [b"f", b"v"]]]]]
    other.until_blocked(1)
    assert other(f"rpush {far}q b") == 1
    assert worker.answers(2) == [b"b", 1]
    worker_id = worker("client id")
    worker.send(f"blpop {far}q 0")
    other.until_blocked(1)
    assert other("client", "unblock", worker_id) == 1
    assert worker.answer() is None


def test_nothing_is_lost_for_a_blocked_client_that_has_gone(ways, connect):
    _, _, far = ways
    other = connect()
    for number in range(20):
        (worker := connect()).send(f"blpop {far}q 0")
        other.until_blocked(1)
        worker.socket.shutdown(1)
        other(f"rpush {far}q {number}")
        if not worker.input.read():
            eventually(lambda: other(f"lpop {far}q"))
        assert other(f"llen {far}q") == 0
