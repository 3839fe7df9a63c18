"""The slots of transactions and scripts, compared with a real Redis Cluster that has the same slots."""

import re
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest

from fastkv.chaos.local.ports import HOST, free_ports
from tests.api.redis.client import OK, Client
from tests.api.redis.real_redis import RealRedis, both_installed
from tests.framework.cluster import eventually
from tests.shards.deployment import LOW, MIDDLE, Deployment, cluster_port

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("transactions on shards")]

LIBRARY = """#!lua name=slots
local function both(keys, names) return redis.call('incr', names[1]) + redis.call('incr', names[2]) end
redis.register_function('plain', both)
redis.register_function{function_name='crossing', callback=both, flags={'allow-cross-slot-keys'}}
redis.register_function{function_name='single', callback=both, flags={'no-cluster'}}
"""
BOTH = "return redis.call('incr', ARGV[1]) + redis.call('incr', ARGV[2])"
CROSSING = f"#!lua flags=allow-cross-slot-keys\n{BOTH}"
ANY_COMMAND = "redis.call('set', KEYS[1], 1) return redis.pcall(unpack(ARGV))"

# {b} and {c} are on the first shard, and {a} is on the second.
TRANSACTIONS = """
multi; set {b} 1; incr {b}2; exec
multi; set {a} 1; exec; get {b}
multi; pttl {a}; get {a}; exec
multi; set {b} 1; set {a} 1; set {b} 2; ping; exec; get {b}
multi; set {a} 1; discard; multi; set {b} 1; exec
multi; mset {b} 1 {c} 1; set {b} 1; exec; get {b}
multi; mget {a} {b}; exec
multi; set {b} 1; set {c} 1; exec; get {b}
multi; set {b} 1; set {c} 1; set {a} 1; exec
multi; set {a} 1; set {b} 1; set {c} 1; exec
multi; set {b} 1; set {c} 1; nosuch; exec
multi; set {b} 1; ping; incr {b}; echo x; exec
multi; get {a} extra; set {a} 1 nosuch; exec
multi; eval return(1) 1 {a}; eval return(1) 2 {b} {c}; eval return(1) 0; exec
multi; blpop {a} 0; xread streams {a} 0; zunionstore {b} 1 {c}; sort {b} store {c}; object encoding {a}; exec
multi; spublish {a} m; exec
multi; spublish {b} m; set {c} 1; exec
multi; spublish {b} m; set {b} 1; publish {a} m; exec
multi; ssubscribe {a}; exec
multi; watch {a}; exec
multi; watch {b}; set {b} 1; exec
watch {a}; watch {b} {c}; unwatch
watch {b}; multi; set {a} 1; exec; multi; set {b} 1; exec
watch {b}; multi; set {c} 1; exec
watch {b}; watch {c}; multi; set {b} 1; exec
watch {b}; set {b} 1; multi; set {c} 1; exec
hello 3; client tracking on optin; client caching yes; multi; pttl {a}; get {a}; exec
hello 3; client tracking on optin; client caching yes; multi; pttl {b}; get {b}; exec
""".strip().splitlines()

SCRIPTS = [
    [("eval", BOTH, 0, "{b}", "{c}")],
    [("eval", BOTH, 1, "{b}", "{c}", "{c}")],
    [("eval", BOTH, 2, "{b}", "{c}", "{b}", "{c}")],
    [("eval", CROSSING, 1, "{b}", "{b}", "{c}")],
    [("eval", CROSSING, 1, "{a}", "{b}", "{c}")],
    [("eval", f"#!lua\n{BOTH}", 0, "{c}1", "{c}2")],
    [("eval", f"#!lua flags=no-cluster\n{BOTH}", 0, "{b}", "{b}")],
    [("eval", ANY_COMMAND, 1, "{b}", "mset", "{c}1", 1, "{c}2", 2)],
    [("eval", ANY_COMMAND, 1, "{b}", "spublish", "{c}", "m")],
    ["set {c} 5", ("eval_ro", "return redis.call('get', '{c}')", 1, "{b}")],
    ["fcall crossing 1 {b} {b} {c}"],
    ["fcall plain 1 {b} {b} {b}"],
    ["fcall single 1 {b} {b} {b}"],
    ["multi", "incr {b}", ("eval", BOTH, 0, "{c}", "{c}"), "exec"],
]


@contextmanager
def redis_pair(directory):
    """Start two primaries with half of the slots each, and yield their ports."""
    ports, bus_ports = free_ports(2), free_ports(2)
    with ExitStack() as stack:
        for port, bus_port, slots in zip(ports, bus_ports, ("0 8191", "8192 16383"), strict=True):
            (directory / str(port)).mkdir()
            options = f"--bind {HOST} --port {port} --cluster-enabled yes --cluster-port {bus_port}".split()
            stack.enter_context(closing(RealRedis(directory / str(port), options=options)))
            assert execute(port, f"cluster addslotsrange {slots}") == OK
        execute(ports[0], f"cluster meet {HOST} {ports[1]} {bus_ports[1]}")
        eventually(lambda: all(b"cluster_state:ok" in execute(port, "cluster info") for port in ports))
        yield ports


def execute(port, *command):
    with closing(Client(port)) as client:
        return client(*command)


def converse(client, commands, owner_port, *, pipelined=False):
    """Return the encoded replies, without HELLO's and without the port of the other shard."""
    if commands[0] == "hello 3":
        client(commands[0])
        commands = commands[1:]
    output = client.output(*commands) if pipelined else b"".join(map(one_by_one(client), commands))
    return re.sub(rb":%d\r\n" % owner_port, b":OWNER\r\n", output)


def one_by_one(client):
    return lambda command: client.raw(command) if isinstance(command, str) else client.raw(*command)


def start_conversation(ports, commands, **options):
    """Return the replies of the first of two shards, which is emptied before."""
    with closing(Client(ports[0])) as client:
        assert client("flushall") == OK
        return converse(client, commands, ports[1], **options)


@pytest.fixture(scope="module")
def ours(tmp_path_factory):
    with Deployment(tmp_path_factory.mktemp("shards")) as deployment:
        ports = [cluster_port(*cluster) for cluster in deployment.start(a=1, b=1)]
        execute(ports[0], "function", "load", LIBRARY)
        yield ports


@pytest.fixture(scope="module")
def real(tmp_path_factory):
    with redis_pair(tmp_path_factory.mktemp("redis")) as ports:
        execute(ports[0], "function", "load", LIBRARY)
        yield ports


@both_installed
@pytest.mark.parametrize("pipelined", [False, True])
def test_transactions_have_the_replies_of_redis(ours, real, pipelined):
    def replies(ports):
        return {each: start_conversation(ports, each.split("; "), pipelined=pipelined) for each in TRANSACTIONS}

    assert replies(ours) == replies(real)


@both_installed
def test_a_transaction_across_slots_is_reported_even_if_a_watched_key_has_changed(ours, real):
    """Redis replies nil, because it has stopped queueing. The client would repeat what can never succeed."""
    commands = ["watch {b}", "set {b} 1", "multi", "set {b} 2", "set {c} 1", "exec"]
    assert start_conversation(real, commands).endswith(b"*-1\r\n")
    assert start_conversation(ours, commands).endswith(b"-CROSSSLOT Keys in request don't hash to the same slot\r\n")


def test_a_transaction_continues_in_its_own_slot_after_a_script(ours):
    """Redis 7.4.7 accepts this too, but its second INCR does not find the key."""
    with closing(Client(ours[0])) as client:
        client("flushall")
        replies = client.replies("multi", "incr {b}", ("eval", BOTH, 0, "{c}", "{c}"), "incr {b}", "exec", "get {b}")
        assert replies[-2:] == [[1, 3, 2], b"2"]


@both_installed
@pytest.mark.parametrize("commands", SCRIPTS)
def test_scripts_have_the_replies_and_effects_of_redis(ours, real, commands):
    commands = [*commands, "mget {b} {b}1", "mget {c} {c}1 {c}2"]
    assert start_conversation(ours, commands) == start_conversation(real, commands)


@both_installed
@pytest.mark.parametrize("command", [
    ("eval", BOTH, 1, "{b}", "{b}", "{a}"),
    ("eval", CROSSING, 0, "{b}", "{a}"),
    ("eval", f"#!lua\n{BOTH}", 0, "{b}", "{c}"),
    ("eval", ANY_COMMAND, 1, "{b}", "get", "{a}"),
    ("eval", ANY_COMMAND, 1, "{b}", "mget", "{b}", "{c}"),
    ("fcall", "plain", 1, "{b}", "{b}", "{c}"),
    ("fcall", "crossing", 1, "{b}", "{b}", "{a}"),
])  # fmt: skip
def test_a_script_that_redis_stops_halfway_is_rolled_back(ours, real, command):
    """The reason is that of Redis. The code is CROSSSLOT instead of ERR, and `pcall` cannot catch it."""
    reason = re.match(rb"-ERR (.+?)( script: .*)?\r\n", start_conversation(real, [command]))[1]
    assert start_conversation(ours, [command]) == b"-CROSSSLOT %b; nothing was changed\r\n" % reason
    assert (execute(real[0], "dbsize"), execute(ours[0], "dbsize")) == (1, 0)


def test_a_script_without_keys_is_redirected_only_if_the_other_shard_would_not_send_it_back(ours):
    with closing(Client(ours[0])) as first, closing(Client(ours[1])) as second:
        first("flushall")
        script = "eval", BOTH, 0, "{a}", "{b}"
        assert first.replies(script) + second.replies(script) == ["MOVED", "CROSSSLOT"]
        assert first.replies("multi", ("eval", BOTH, 0, "{a}", "{a}"), "incr {b}", "exec")[-1] == "CROSSSLOT"
        assert (first("dbsize"), second("dbsize")) == (0, 0)


def test_a_queued_command_is_answered_before_the_client_sends_more(ours):
    with closing(Client(ours[0])) as client:
        client.send("multi", "set {b} 1", "incr {b}", b"*1\r\n$4\r\nex")
        assert client.answers(3) == [OK, b"QUEUED", b"QUEUED"]
        assert client.replies(b"ec\r\n") == [[OK, 2]]
        assert client.replies("multi", "incr {b}", b"*1\r\nx") == [OK, b"QUEUED", "ERR"]


# The split moves {c}, and keeps {b}. Each case has the commands before it, and those after it.
AROUND_A_SPLIT = [
    ("multi; set {c} 1", "exec; exec"),
    ("multi; set {c} 1", "set {c} 2; exec"),
    ("multi; set {c} 1; set {b} 1", "exec"),
    ("multi; spublish {c} m", "exec"),
    ("multi", "get {c}; exec"),
    ("multi; incr {b}", "incr {b}; exec"),
    ("watch {c}", "multi; set {c} 1; exec"),
    ("watch {c}; multi; set {c} 1", "exec; multi; get {b}2; exec"),
    ("watch {c}; multi; set {b}3 1", "exec; get {b}3"),
    ("watch {b}4; multi; set {b}4 1", "exec"),
]


@both_installed
@pytest.mark.long
def test_a_split_between_queueing_and_exec_has_the_replies_of_redis(deployment, tmp_path):
    def replies(port, new_port, split):
        execute(port, "set {c} 0")
        clients = [deployment.enter_context(closing(Client(port))) for _ in AROUND_A_SPLIT]
        found = []
        for stage in 0, 1:
            for client, case in zip(clients, AROUND_A_SPLIT, strict=True):
                found.append((case, converse(client, case[stage].split("; "), new_port)))
            if stage == 0:
                split()
        return [*found, execute(new_port, "get {c}")]

    def migrate():
        source, target = (execute(port, "cluster myid") for port in ports)
        execute(ports[1], "cluster", "setslot", 7365, "importing", source)
        execute(ports[0], "cluster", "setslot", 7365, "migrating", target)
        execute(ports[0], "migrate", HOST, ports[1], MIDDLE, 0, 60_000)
        assert [execute(port, "cluster", "setslot", 7365, "node", target) for port in reversed(ports)] == [OK, OK]

    def split():
        deployment.wait_until_serving(a, b, deployment.split(a, d))

    with redis_pair(tmp_path) as ports:
        expected = replies(*ports, migrate)
    (a, b), d = deployment.start(a=3, b=1), deployment.add("d")
    assert replies(cluster_port(a.leader()), cluster_port(*d), split) == expected


@pytest.mark.long
def test_requests_in_flight_at_a_release_are_whole_and_redirected_as_by_redis(deployment):
    """Redis reads a pipelined transaction in one step, so it never sends QUEUED and then MOVED.

    rueidis would fail the read. StackExchange.Redis would report the commands as failed, and then send them again.
    """
    (a, b), stopping = deployment.start(a=3, b=1), threading.Event()
    standby = deployment.begin(a, deployment.add("d"))
    standby.start()
    write = ["multi", "incr {c}n", "incr {c}m", "exec"]
    requests = {
        "write": write,
        "watched": ["watch {b}w", *write],
        "cached": ["client caching yes", "multi", "pttl {c}n", "get {c}n", "exec"],
        "script": [("eval", BOTH, 1, LOW, f"{LOW}s", f"{MIDDLE}s")],
    }

    def repeat(node, name):
        outcomes = Counter()
        with closing(Client(cluster_port(node))) as client:
            client("client tracking on optin" if name == "cached" else "ping")
            while not stopping.is_set():
                replies = client.replies(*requests[name])[-3:]
                outcomes[name, *(each if isinstance(each, str) else "" for each in replies)] += 1
        return outcomes

    # A replica would redirect WATCH to the primary.
    primary = next(node for node in a if execute(cluster_port(node), "watch {b}") == OK)
    with ThreadPoolExecutor(16) as pool:
        senders = [(node, name) for node in a for name in requests if name != "watched" or node is primary]
        running = [pool.submit(repeat, *sender) for sender in senders]
        try:
            deployment.finish(standby)
            deployment.wait_until_serving(a, b, standby)
        finally:
            stopping.set()
    outcomes = sum((each.result() for each in running), Counter())
    done, moved = ("", "", ""), ("MOVED", "MOVED", "EXECABORT")
    transactions = {(name, *replies) for name in ("write", "watched", "cached") for replies in (done, moved)}
    assert outcomes.keys() == transactions | {("script", ""), ("script", "CROSSSLOT")}
    with deployment.redis() as client:
        committed = outcomes["write", *done] + outcomes["watched", *done]
        assert list(map(int, client.mget("{c}n", "{c}m"))) == [committed] * 2
        assert [int(client.get(f"{tag}s")) for tag in (LOW, MIDDLE)] == [outcomes["script", ""]] * 2


@pytest.mark.long
def test_a_node_without_a_majority_redirects_the_keys_of_other_shards(deployment):
    (survivor, *others), (owner,) = deployment.start(a=3, b=1)
    for node in others:
        node.kill()
    moved = b"-MOVED 15495 %b:%d\r\n" % (HOST.encode(), cluster_port(owner))
    with closing(Client(cluster_port(survivor))) as client:
        assert client.output("get {a}", "ping", "mset {a}1 1 {a}2 2") == moved + b"+PONG\r\n" + moved
        assert client.output("blpop {a} 0") == moved
        assert client.output("client reply skip", "get {a}", "get {a}") == moved
        assert client.replies("multi", "get {a}", "exec") == [OK, "MOVED", "EXECABORT"]
        assert client.raw("evalsha", "0" * 40, 1, "{a}") == moved
