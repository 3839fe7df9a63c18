"""CLIENT TRACKING on one node. `tests/redis/test_client_caches.py` has followers and failovers."""

import hashlib
import random
import time
from contextlib import closing

import pytest

from fastkv.api.redis.command_table import ENGINE_COMMANDS
from tests.api.redis.client import OK
from tests.api.redis.real_redis import RealRedis, installed, request
from tests.api.redis.served import PASSWORD
from tests.boundaries.redis_arguments import CONTENT, KEYS, command_line, encoded
from tests.marks import expect_mark


def tracking(served, options=""):
    return served.connect("HELLO 3", f"CLIENT TRACKING ON {options}")


def invalidated(client):
    """Return the keys of all invalidations so far."""
    keys = []
    client.send("PING")
    while (message := client.answer()) != b"PONG":
        assert message[0] == b"invalidate"
        keys += message[1] or [None]
    return keys


@pytest.mark.parametrize(
    ("options", "reads", "expected"),
    [
        ("", ["MGET a b"], "ab"),
        ("", ["MULTI", "PTTL a", "HGETALL c", "EXEC", "EVAL_RO return 1 b", "SET d 1"], "ac"),
        ("", ["EVAL redis.call('get','a') 1 b", "WATCH c", "INCR d"], "ab"),
        ("", ["RPUSH list c", "SORT_RO list BY nosort GET *"], "c"),
        ("", ["SET a 0", "GET a", "SETNX a 1", "MULTI", "GET b", "DISCARD", "MULTI", "SET c 0", "GET c", "EXEC"], "ac"),
        ("", ["CLIENT TRACKING OFF", "MULTI", "CLIENT TRACKING ON", "GET a", "EXEC", "GET b"], "ab"),
        ("", ["CLIENT TRACKING OFF", "MULTI", "CLIENT TRACKING ON odd", "GET a", "EXEC", "GET b"], ""),
        ("", ["CLIENT TRACKING OFF", "WATCH a", "SET a 0", "MULTI", "CLIENT TRACKING ON", "EXEC", "GET b"], ""),
        ("OPTIN", ["MULTI", "CLIENT CACHING YES", "GET b", "EXEC", "GET c"], "b"),
        ("", ["WATCH x", "MULTI", "GET a", "EXEC"], "a"),
        ("", ["GET a", "CLIENT TRACKING OFF"], ""),
        ("", ["GET a", "RESET"], ""),
        ("OPTIN", ["GET a", "CLIENT CACHING YES", "GET b", "GET c"], "b"),
        ("OPTIN", ["CLIENT CACHING YES", "MULTI", "PTTL a", "GET b", "EXEC", "GET c"], "ab"),
        ("OPTOUT", ["GET a", "CLIENT CACHING NO", "GET b", "GET c"], "ac"),
        ("BCAST PREFIX b PREFIX d", ["GET a"], "bdbd"),
    ],
)
def test_the_mode_selects_the_keys(served, options, reads, expected):
    client, writer = tracking(served, options), served.connect()
    client.replies(*reads)
    for _ in range(2):
        writer.replies("MSET a 1 b 1 c 1 d 1")
    assert b"".join(invalidated(client)) == expected.encode()


def test_clients_that_leave_together_do_not_each_visit_all_prefixes(served):
    class Counted(tuple):
        def __iter__(self):
            visits.append(self)
            return super().__iter__()

    visits, (staying, *leaving) = [], [tracking(served, f"BCAST PREFIX {number}:") for number in range(30)]
    tracker = served.session(staying).tracker
    with served.node.paused():
        tracker.prefixes = Counted(tracker.prefixes)
        for client in leaving:
            client.close()
    served.node.until(lambda: len(served.server.connections) == 1)
    assert len(visits) < 10
    served.connect("MSET 0:key 1 1:key 1")
    assert invalidated(staying) == [b"0:key"]
    assert b"tracking_total_prefixes:1\r\n" in served.connect().output("INFO")


WRITES = sorted(command.name for command in ENGINE_COMMANDS.values() if command.writes)
CACHED_KEYS = sorted({"missing", "j", *(key for keys in KEYS.values() for key in keys)})
SCRIPT = "redis.call('del','s')"
LIBRARY = f"#!lua name=library\nredis.register_function('delete', function() {SCRIPT} end)"
EXAMPLES = {
    "eval": [SCRIPT, 0], "evalsha": [hashlib.sha1(SCRIPT.encode()).hexdigest(), 0], "fcall": ["delete", 0],
    "hgetex": ["h", "ex", 500, "fields", 1, "a"], "hpersist": ["h", "fields", 1, "b"],
    "json.arrappend": ["j", "$.a", 1], "json.arrinsert": ["j", "$.a", 0, 1], "json.arrpop": ["j", "$.a"],
    "json.arrtrim": ["j", "$.a", 0, 0], "json.clear": ["j"], "json.del": ["j", "$.a"], "json.forget": ["j"],
    "json.merge": ["j", "$.n", 3], "json.mset": ["j", "$.n", 3], "json.numincrby": ["j", "$.n", 1],
    "json.nummultby": ["j", "$.n", 2], "json.set": ["j", "$.n", 3], "json.strappend": ["j", "$.s", '"x"'],
    "json.toggle": ["j", "$.b"],
}  # fmt: skip
"""Arguments that change a key, for the commands that random ones rarely satisfy."""
WITHOUT_KEYS = {"function"}


def read_all(client):
    replies = client.replies(*(f"{name} {key}" for key in CACHED_KEYS for name in ("DUMP", "PEXPIRETIME")))
    return {key.encode(): replies[2 * at : 2 * at + 2] for at, key in enumerate(CACHED_KEYS)}


@pytest.mark.parametrize("name", [name for name in WRITES if name not in WITHOUT_KEYS])
@pytest.mark.integration
@pytest.mark.long
@pytest.mark.sample
def test_every_write_command_invalidates_what_it_changes(served, name):
    writer, table, rng = served.connect(), served.machine.table, random.Random(name)
    setup = [*CONTENT, ["function", "load", LIBRARY], ["script", "load", SCRIPT]]
    setup.append(["hexpire", "h", 1000, "fields", 1, "b"])
    setup.append(["json.set", "j", "$", '{"a": [1, 2], "b": true, "n": 2, "s": ""}'])
    writer.replies(*(request(encoded(each)) for each in setup))
    client = tracking(served)
    cached = read_all(client)
    examples = EXAMPLES | dict.fromkeys(["restore", "restore-asking"], ("missing", 0, cached[b"s"][0]))
    for _ in range(3000):
        command, state_hash = command_line(rng, ENGINE_COMMANDS[name.encode()]), table.state_hash
        command = encoded([name, *examples[name]]) if name in examples else command
        writer.replies("MULTI", request(command), "EXEC")
        if table.state_hash != state_hash:
            keys, current = invalidated(client), read_all(writer)
            if changed := {key for key in cached if cached[key] != current[key]}:
                assert changed <= set(keys) or (None in keys and name.startswith("flush")), command
                return
            cached = read_all(client)
    pytest.fail(f"no random {name} has changed a key; add it to EXAMPLES")


@pytest.mark.parametrize("flush", [["FLUSHDB"], ["MULTI", "FLUSHDB", "EXEC"], ["EVAL redis.call('flushall') 0"]])
def test_a_flush_invalidates_the_whole_cache_and_then_each_key(served, flush):
    client, writer = tracking(served, "NOLOOP"), served.connect()
    for flusher in (writer, client):
        client.replies("MSET a 1 b 1", "MGET a b")
        flusher.replies(*flush)
        assert [keys for _, keys in client.answers(3)] == [None, [b"a"], [b"b"]]


def test_a_read_that_its_own_request_overwrites_is_invalidated_after_the_reply(served):
    client = tracking(served)
    assert client.replies("MULTI", "MGET a b", "INCR a", "DEL b", "EXEC")[-1] == [[None] * 2, 1, 0]
    assert invalidated(client) == [b"a"]


@pytest.mark.parametrize("options", ["NOLOOP", "NOLOOP BCAST"])
@pytest.mark.parametrize("is_first", [False, True])
def test_noloop_does_not_hide_another_write_in_the_same_entry(served, options, is_first):
    client, other = tracking(served, options), tracking(served, "NOLOOP")
    client.replies("MGET a b")
    index, writes = served.machine.applied_index, [(client, "MSET a 1 b 1"), (other, "SET a 2")]
    with served.stalled():
        for each, command in writes if is_first else reversed(writes):
            served.submit(each, command)
    assert other.answer() == OK
    assert served.machine.applied_index == index + 1
    assert [b"invalidate", [b"a"]] in client.answers(2)
    assert invalidated(client) == []


@pytest.mark.parametrize("options", ["", "BCAST"])
@pytest.mark.parametrize("change", ["role", "user", "receiver"])
def test_a_key_that_may_not_be_read_is_not_named(secured, options, change):
    secured.bob(read=["*" if change == "role" else "a"], write=["*"])
    client, other, writer = [secured.login("bob" if change == "role" else "alice", "HELLO 3") for _ in range(3)]
    receiver = other if change == "receiver" else client
    redirect = f"REDIRECT {other('CLIENT ID')}" * (receiver is other)
    client.replies(f"CLIENT TRACKING ON {options} {redirect}", "MGET a secret")
    if change == "role":
        secured.change_users(set="role", name="web", read=["a"], write=["*"])
    else:
        receiver.send(f"AUTH bob {PASSWORD}")
    assert [b"invalidate", None] in receiver.answers(1 + (change != "role"))
    writer("MSET secret 1 a 1")
    assert [key for key in invalidated(receiver) if key] == [b"a"]


@pytest.mark.parametrize("first", ["PING", "SET other 1"])
def test_a_read_of_too_many_keys_to_track_empties_the_cache_after_its_reply(share, first):
    client = tracking(share(limits={"request_memory_bytes": 64 << 20}))
    for count, expected in ((20_000, []), (21_000, [None])):
        client.send("MULTI", first, "EXISTS " + " ".join(map(str, range(count))), "EXEC")
        while client.answer() not in ([b"PONG", 0], [b"OK", 0]):
            continue
        assert invalidated(client) == expected


@pytest.mark.parametrize("options", ["", "BCAST"])
@expect_mark("keys changed during a tracked read")
def test_a_change_during_a_long_read_is_reported_after_it(served, options):
    client, writer = tracking(served, options), served.connect()
    script = "local found = redis.call('mget', 'a', 'b') for _ = 1, 3e7 do end return found"
    client.send(request(encoded(["eval_ro", script, 0])))
    served.node.until(lambda: len(served.machine.long_reads))
    writer.replies("SET a 1")
    if options:
        assert client.answer() == [b"invalidate", [b"a"]]
    assert (client.answer(), invalidated(client)) == ([None, None], [b"a"])


def test_a_cache_that_ignores_early_invalidations_is_never_left_stale(served):
    rng, client, writer = random.Random(1), tracking(served), served.connect()
    for number in range(1, 200):
        cached = None
        for each, commands in rng.sample([(client, ["INCR other", "GET n"]), (writer, ["INCR n"])], 2):
            each.send(*commands)
            time.sleep(rng.randrange(3) / 10_000)
        writer.answer()
        while not isinstance(cached, bytes):
            cached = client.answer() or b"0"
        assert invalidated(client) == [b"n"] or int(cached) == number


def test_a_blocked_command_does_not_delay_invalidations(served):
    client, writer = tracking(served), served.connect()
    client.send("INCR n", "GET a", "BLPOP queue 0", "GET b")
    writer.until_blocked(1)
    writer.replies("MSET a 1 b 1")
    assert client.answers(3) == [1, None, [b"invalidate", [b"a"]]]
    writer.replies("LPUSH queue job")
    assert client.answers(2) == [[b"queue", b"job"], b"1"]
    assert b"b" not in invalidated(client)


def test_expiry_eviction_and_a_full_table_invalidate(serve):
    client = tracking(served := serve())
    client.replies("SET a 1 EX 100", "HSETEX h EX 100 FIELDS 1 f v")
    client.replies("GET a", "HGET h f")
    served.node.pass_time(200)
    assert served.connect().replies("GET a", "HLEN h") == [None, 0]
    assert sorted(invalidated(client)) == [b"a", b"h"]
    served.server.clients.invalidations.limit_bytes = 1000
    client.replies("MGET a b c")
    assert invalidated(client) == [b"a"]
    other = served.connect()
    assert other.replies("CONFIG SET tracking-table-max-keys 1") == [b"OK"]
    assert client.answer() == [b"invalidate", [b"b"]]
    other.replies("SET d 1")
    client.replies("GET d")
    assert invalidated(client) == [b"c"]
    other.replies("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1")
    assert client.answer() == [b"invalidate", [b"d"]]


def test_invalidations_can_go_to_a_subscriber(served):
    subscriber = served.connect()
    receiver, _ = subscriber.replies("CLIENT ID", "SUBSCRIBE __redis__:invalidate")
    client = tracking(served, f"REDIRECT {receiver}")
    client.replies("MGET a b", "SET a 1")
    assert subscriber.answer() == [b"message", b"__redis__:invalidate", [b"a"]]
    client.replies(f"CLIENT KILL ID {receiver}")
    assert subscriber.ended()
    client.replies("SET b 1")
    assert client.answer() == [b"tracking-redir-broken", receiver]


@installed
def test_replies_are_those_of_redis(conn, tmp_path_factory):
    rng = random.Random(1)
    options = ["bcast", "bcast", "optin", "optout", "noloop", "prefix a", "prefix ab", "prefix b", "other"]
    with closing(RealRedis(tmp_path_factory.mktemp("redis"))) as real:
        real(b"hello", b"3")
        conn("hello 3")
        for _ in range(1500):
            switch = f"tracking {rng.choice(['on', 'on', 'off'])} {' '.join(rng.sample(options, rng.randrange(4)))}"
            command = "client " + rng.choice([switch, switch, "trackinginfo", "getredir", "caching yes", "caching no"])
            assert conn.raw(command).split() == real(*command.encode().split()).split(), command
