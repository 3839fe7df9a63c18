"""Ten times what the limits of release 0.5.0 allowed works with the default settings, where Redis has no limit."""

import hashlib

import pytest

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv.api.redis.dispatch import COMMANDS
from fastkv.service.requests import slices
from tests.api.redis.client import OK, Client, pack, parse
from tests.api.redis.served import Served
from tests.framework.clients import redis_client
from tests.framework.cluster import running_cluster

pytestmark = pytest.mark.long

MIB = 1 << 20
LARGE = {"memory_bytes": 4096 * MIB, "request_duration_ms": 120_000, "request_timeout_ms": 240_000}


@pytest.fixture
def served(share) -> Served:
    return share(limits=LARGE)


def numbered(count: int, pattern: bytes = b"k:%d") -> list[bytes]:
    return [pattern % number for number in range(count)]


def test_a_million_watched_keys(served: Served, conn: Client) -> None:
    assert conn("WATCH", *numbered(1_000_000)) == OK
    served.connect("SET k:999999 changed")
    assert conn.replies("MULTI", "SET done 1", "EXEC", "GET done") == [OK, b"QUEUED", None, None]


@pytest.mark.parametrize(("key", "replies"), [("k:0", None), ("k:70000", None), ("k:149999", None), ("other", [OK])])
def test_any_of_many_watched_keys_may_come_and_go(served: Served, conn: Client, key: str, replies: object) -> None:
    assert conn("WATCH", *numbered(150_000)) == OK
    served.connect(f"SET {key} 1", f"DEL {key}")
    assert conn.replies("MULTI", "SET done 1", "EXEC")[-1] == replies


@pytest.mark.parametrize(("command", "count"), [("SUBSCRIBE", 200_000), ("PSUBSCRIBE", 40_000)])
def test_many_subscriptions(served: Served, conn: Client, command: str, count: int) -> None:
    name = b"k:%d:*" if command == "PSUBSCRIBE" else b"k:%d:"
    assert parse(conn.output((command, *numbered(count, name))))[-1][2] == count
    publisher = served.connect()
    assert publisher("PUBLISH k:39999: hello") == 1
    assert conn.answer()[-1] == b"hello"
    assert (conn("RESET"), publisher("PUBLISH k:39999: hello")) == (b"RESET", 0)


@pytest.mark.sample
def test_many_tracked_prefixes(served: Served, conn: Client) -> None:
    options = [word for prefix in numbered(2560, b"k:%d:") for word in (b"PREFIX", prefix)]
    conn("HELLO 3")
    assert conn("CLIENT", "TRACKING", "ON", "BCAST", *options) == OK
    served.connect("HELLO 3", "CLIENT TRACKING ON BCAST PREFIX k:1", "MSET k:2560:a 1 k:1: 1 k:10 1")
    assert conn.answer() == [b"invalidate", [b"k:1:"]]


def test_many_tracked_keys_of_one_request(served: Served, conn: Client) -> None:
    conn("HELLO 3"), conn("CLIENT TRACKING ON")
    assert conn("EXISTS", *numbered(100_000)) == 0
    served.connect("SET k:99999 changed")
    assert conn.answer() == [b"invalidate", [b"k:99999"]]


def test_the_keys_of_a_long_read_are_tracked_in_steps(served: Served, conn: Client) -> None:
    conn("HELLO 3"), conn("CLIENT TRACKING ON")
    writer = served.connect()
    invalidations = served.session(conn).clients.invalidations
    conn.send(("EXISTS", *numbered(200_000)))
    served.node.until(lambda: invalidations.readers)
    assert writer("MSET k:0 changed k:199999 changed") == OK
    assert len(invalidations.readers) < 199_000, "the write was served before all keys were tracked"
    while conn.answer() != 0:       # an overdue invalidation is sent both before and after the reply
        continue
    assert sorted(conn.answers(2)) == [[b"invalidate", [b"k:0"]], [b"invalidate", [b"k:199999"]]]


def test_a_large_sample(conn: Client) -> None:
    conn("SADD s a b")
    assert conn.raw("SRANDMEMBER s -10000000").startswith(b"*10000000\r\n")


def test_a_command_with_two_million_arguments(conn: Client) -> None:
    conn("SET k v")
    assert conn("EXISTS", *[b"k"] * 2_000_000) == 2_000_000


@pytest.mark.parametrize("command", ["EXISTS", "CLIENT LIST ID"])
def test_other_clients_run_while_the_arguments_of_a_command_are_collected(served: Served, command: str) -> None:
    conn, other = served.connect("SET 7 v"), served.connect()
    connection = served.session(conn).connection
    request = pack((*command.split(), *[b"7"] * 500_000))
    conn.send(request[:-1])
    served.node.until(lambda: connection.io_state["qbuf"] == len(request) - 1)
    order: list[bytes] = []
    for each in connection, served.session(other).connection:
        each.on_command = lambda arguments: order.append(arguments[0])
    with served.node.paused():
        other.send(*["PING"] * 1500)
        conn.send(request[-1:])
    assert conn.answer() == (500_000 if command == "EXISTS" else b"")
    assert order.index(command.split()[0].encode()) == 1500, "they take two iterations"


def test_a_long_command_may_move_while_it_is_collected(conn: Client) -> None:
    """The later ones make the receive buffer grow."""
    conn("SET k v")
    counts = [300_000, 20_000, 600_000, 1, 900_000]
    commands = [each for count in counts for each in (("EXISTS", *[b"k"] * count), ("WATCH", *[b"k"] * count))]
    assert conn.replies(*commands) == [each for count in counts for each in (count, OK)]


def test_the_slow_log_counts_the_arguments_that_it_omits(served: Served, conn: Client) -> None:
    conn("CONFIG SET slowlog-log-slower-than 0"), conn("SLOWLOG RESET")
    conn("EXISTS", *[b"k"] * 20_000)
    entries = conn("SLOWLOG GET")
    conn("CONFIG SET slowlog-log-slower-than 10000")
    assert [b"EXISTS", *[b"k"] * 30, b"... (19970 more arguments)"] in [each[3] for each in entries]


def test_many_cached_scripts(served: Served, conn: Client) -> None:
    sources = numbered(100_000, b"return %d --" + b"-" * 500)
    served.node.call(lambda: [served.service.scripts.add(source) for source in sources])
    assert all(conn("SCRIPT", "EXISTS", *(hashlib.sha1(source).hexdigest() for source in sources)))


def test_a_script_that_compiles_slowly(served: Served, conn: Client) -> None:
    source = b"local a return a" + b" or a" * 40_000
    assert conn("SCRIPT", "LOAD", source) == hashlib.sha1(source).hexdigest().encode()


def test_large_function_libraries(conn: Client) -> None:
    for name in numbered(10, b"f%d"):
        source = b"#!lua name=%b\nredis.register_function('%b', function() return 1 end) --" % (name, name)
        assert conn("FUNCTION", "LOAD", source.ljust(4 * MIB, b"-")) == name
    assert conn("FCALL f0 0") == 1


def test_the_longest_names_of_functions_survive_a_restart(tmp_path) -> None:
    name = "n" * (MAX_KEY_BYTES - 1)
    with running_cluster(tmp_path, 1) as cluster:
        node = cluster.leader()
        with redis_client(node) as client:
            client.function_load(f"#!lua name={name}\nredis.register_function('{name}', function() return 7 end)")
        node.stop()
        node.start()
        with redis_client(cluster.leader()) as client:
            assert client.fcall(name, 0) == 7
            assert client.function_delete(name)


def test_many_acl_rules(served: Served, conn: Client) -> None:
    """Each of the later rules concerns all ranges, but must not visit them."""
    channels = numbered(50_000, b"&c:%d")
    assert conn("ACL", "SETUSER", "carol", "on", "+@all", *channels, *["~*", "resetkeys", "alldbs"] * 50_000) == OK
    assert served.service.access.effective_role("carol").reads[-1][0] == b"c:49999"
    assert len(served.service.access.effective_role("carol").reads) == len(channels)
    assert conn("ACL DELUSER carol") == 1


def test_many_users_are_removed_at_once(served: Served, conn: Client) -> None:
    names = [f"user-{number}" for number in range(200_000)]
    served.change_users(changes=[{"set": "user", "name": name} for name in names[::2]])
    assert conn("ACL", "DELUSER", *names) == 100_000
    assert not served.service.access.users


LISTS = {
    "client kill": "type master", "client list id": "7", "client tracking on": "noloop", "command docs": "get",
    "command getkeys mget": "k", "command getkeysandflags mget": "k", "command info": "none", "config get": "port",
    "hello 2": "setname n", "info": "cpu", "latency histogram": "get", "latency reset": "none", "replconf": "capa eof",
    "script exists": "none", "acl dryrun alice subscribe": "c", "acl dryrun bob mget": "k",
    "acl setuser bob": "on", "acl deluser": "none",
}  # fmt: skip
"""Session commands, each with arguments that it accepts any number of times."""
SLICED = "watch subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe pubsub|numsub pubsub|shardnumsub"
SHORT = """flushdb flushall ping auth quit client|pause client|unblock pubsub|channels pubsub|shardchannels debug
    script|flush config|set psync slowlog|get acl|cat acl|genpass acl|log command|list"""
"""They reject or ignore more than a few arguments."""


@pytest.mark.parametrize("command", LISTS)
def test_other_clients_run_during_a_command_with_many_arguments(share, monkeypatch, command: str) -> None:
    secured = share(limits=LARGE, auth={"enabled": True})
    secured.bob(read=["k"])
    conn = secured.login()
    pauses = []
    monkeypatch.setattr(slices, "is_over", lambda: pauses.append(None))
    words = LISTS[command].split()
    assert not isinstance(conn(*command.split(), *words * (200_000 // len(words))), Exception)
    assert len(pauses) > 300


def test_each_session_command_with_a_list_is_tested() -> None:
    variadic = {name.decode() for name, each in COMMANDS.items() if each.on_session and each.arity < 0}
    listed = {"|".join(command.split()[:length]) for command in LISTS for length in (1, 2)}
    assert variadic - listed - {*SLICED.split(), *SHORT.split()} == set(), "use `in_chunks`, and add it to LISTS"
