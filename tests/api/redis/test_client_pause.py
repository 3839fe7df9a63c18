"""CLIENT PAUSE holds commands, also those that the compiled connection would execute itself."""

import pytest

from fastkv._core.redis.connection.client_state import FastPath
from fastkv.api.redis.replies import encode
from tests.api.redis.client import OK, Client
from tests.api.redis.served import Served
from tests.marks import expect_mark

LONG = "client pause 600000"


def held(served: Served, count: int) -> None:
    served.node.until(lambda: sum(bool(each.command.held) for each in served.server.connections.values()) == count)


def connect(served: Served, count: int) -> list[Client]:
    return [served.connect("get warm") for _ in range(count)]


@pytest.mark.parametrize(
    ("commands", "replies"),
    [
        (["set k v", "get k"], [b"OK", b"v"]),
        (["multi", "set k v", "exec"], [b"OK", b"QUEUED", [b"OK"]]),
        (["multi", "publish a b", "exec"], [b"OK", b"QUEUED", [0]]),
        (["eval return(1) 0"], [1]),
        (["publish a b"], [0]),
        (["spublish a b"], [0]),
        (["pfcount h"], [0]),
        (["function flush"], [b"OK"]),
        (["flushall"], [b"OK"]),
    ],
)
def test_write_mode_holds_writes_and_serves_reads(served, commands, replies):
    admin, writer = connect(served, 2)
    assert admin.replies(f"{LONG} write") == [b"OK"]
    writer.send(*commands)
    held(served, 1)
    info, clients = admin.replies("info clients", "client list")
    assert b"blocked_clients:1" in info.split()
    assert {b"flags=b", b"flags=xb"} & set(clients.split())
    reads = admin.replies("get k", "multi", "exists k", "exec", "eval_ro return(2) 0")
    assert reads == [None, b"OK", b"QUEUED", [0], 2]
    assert admin.replies("client unpause") == [b"OK"]
    assert writer.answers(len(replies)) == replies
    assert {served.session(each).state.fast_path for each in (admin, writer)} == {FastPath.TRANSACTIONS}


def test_write_mode_serves_scripts_that_declare_no_writes(served):
    script = b"#!lua flags=no-writes\nreturn 1"
    library = b"""#!lua name=library
        redis.register_function{function_name='reads', callback=function() return 2 end, flags={'no-writes'}}
        redis.register_function('writes', function() return redis.call('incr', 'k') end)"""
    client, writer = connect(served, 2)
    loads = encode([b"script", b"load", script], 2), encode([b"function", b"load", library], 2)
    sha, *_ = client.replies(*loads, f"{LONG} write")
    writer.send("fcall writes 0")
    held(served, 1)
    reads = encode([b"eval", script, b"0"], 2), "fcall reads 0", "function list libraryname none", "get k"
    assert client.replies(*reads) == [1, 2, [], None]
    assert client.replies("multi", f"evalsha {sha.decode()} 0", "exec", "client unpause")[2] == [1]
    assert writer.answer() == 1


def test_all_mode_holds_reads_and_is_not_weakened_by_a_later_pause(served):
    assert served.connect().replies(LONG, "client pause 1 write") == [b"OK", b"OK"]
    reader, admin = served.connect(), served.connect()
    reader.send("ping")
    held(served, 1)
    assert served.node.call(lambda: served.server.clients.pause.left_ms) > 1
    assert admin.replies("client setname admin", "client unpause") == [b"OK", b"OK"]
    assert reader.answer() == b"PONG"


def test_a_pause_ends_by_itself(served):
    assert served.connect().replies("client pause 20", "incr k") == [b"OK", 1]


def test_a_transaction_that_was_begun_before_the_pause_waits(served):
    admin, writer = connect(served, 2)
    writer.replies("multi", "incr k")
    admin.replies(f"{LONG} write")
    writer.send("exec")
    held(served, 1)
    assert admin.replies("get k", "client unpause") == [None, b"OK"]
    assert writer.answer() == [1]


def test_a_pause_in_a_transaction_starts_after_it(served):
    admin, writer = connect(served, 2)
    replies = admin.replies("multi", "incr k", f"{LONG} write", "incr k", "exec")
    assert replies[-1] == [1, b"OK", 2]
    writer.send("incr k")
    admin.until_blocked(1)
    assert admin.replies("get k", "client unpause") == [b"2", b"OK"]
    assert writer.answer() == 3


def test_a_write_after_a_blocked_pop_in_its_pipeline_waits(served):
    admin, worker = connect(served, 2)
    (worker_id,) = worker.replies("client id")
    worker.send("blpop jobs 0", "incr k")
    admin.until_blocked(1)
    assert admin.replies(f"{LONG} write", f"client unblock {worker_id}") == [b"OK", 1]
    assert worker.answer() is None
    held(served, 1)
    assert admin.replies("get k", "client unpause") == [None, b"OK"]
    assert worker.answer() == 1


@expect_mark("pause waited for a write")
def test_the_reply_waits_for_writes_in_flight(served):
    admin, writer, observer = connect(served, 3)
    with served.node.commits_held():
        served.submit(writer, "incr k")
        served.submit(admin, f"{LONG} write")
        assert b"paused_actions:write" in observer("info clients")
        assert served.session(admin).connection.is_busy
    assert (admin.answer(), admin("get k"), writer.answer()) == (OK, b"1", 1)


def test_the_command_of_a_client_that_gives_up_is_not_executed(served):
    admin, writer = connect(served, 2)
    admin.replies(f"{LONG} write")
    writer.send("incr k")
    held(served, 1)
    writer.close()
    served.node.until(lambda: len(served.server.connections) == 1)
    admin.replies("client unpause")
    assert admin.replies("get k") == [None]


def test_a_shutdown_refuses_the_held_commands(serve):
    served = serve()
    client = served.connect(LONG)
    client.send("incr k", "incr k")
    held(served, 1)
    assert served.node.stop() == 0
    assert [str(error).split()[0] for error in client.answers(2)] == ["NOTDONE"] * 2
