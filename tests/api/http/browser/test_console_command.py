"""`POST /console/command`, and the other routes that only the console uses."""

import pytest

from fastkv.api.redis.dispatch import COMMANDS
from fastkv.api.redis.single_command import CONNECTION_COMMANDS, REPORTS
from fastkv.wire.resp import encode_command
from tests.framework.clients import login_of, redis_client
from tests.framework.cluster import running_cluster
from tests.framework.security import add_user, running_secure_cluster

RESP = {"Content-Type": "application/x-resp"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    settings = {"console": {"writes": True}, "limits": {"user_requests_in_flight": 1}}
    directory = tmp_path_factory.mktemp("command")
    with running_secure_cluster(directory, 1, tls=False, in_process=True, settings=settings) as (node,):
        add_user([node], "web", read=[{"keys": "web:*", "db": 2}, "motd"], write=[{"keys": "web:*", "db": 2}])
        yield node


def run(node, *words, user="", query="db=2"):
    headers = RESP | (login_of(node, user).headers if user else {})
    status, reply = node.request("POST", f"/console/command?{query}", encode_command(words), headers)
    return reply if status == 200 else (status, reply["code"])


def test_the_listed_commands_exist():
    assert {name.encode() for name in CONNECTION_COMMANDS | REPORTS} <= COMMANDS.keys()


def test_a_command_has_the_permissions_of_its_user(node):
    assert run(node, "SET", "web:1", bytes(900_000), user="web") == b"+OK\r\n"
    assert run(node, "ACL", "WHOAMI", user="web") == b"$3\r\nweb\r\n"
    for words in "GET secret", "FLUSHALL", "CONFIG SET maxmemory 1", "ACL LIST":
        assert run(node, *words.split(), user="web").startswith(b"-NOPERM"), words
    assert run(node, "EVAL", "return redis.call('set', 'x', 1)", 0, user="web").startswith(b"-")
    assert run(node, "GET", "web:1", user="web", query="").startswith(b"-NOPERM")
    assert run(node, "GET", "web:1") == b"$900000\r\n%b\r\n" % bytes(900_000)
    with redis_client(node, db=2) as client:
        assert client.keys() == [b"web:1"]


def test_only_the_page_needs_no_credentials(node):
    nobody = {"Authorization": "", **RESP}
    assert node.request("GET", "/console", headers=nobody)[0] == 200
    for method, path in ("GET", "/console/session"), ("GET", "/console/command"), ("POST", "/console/command"):
        assert node.request(method, path, encode_command(["PING"]) * (method == "POST") or None, nobody)[0] == 401


def test_the_session_names_what_a_user_may_read(node):
    session = node.request("GET", "/console/session", headers=login_of(node, "web").headers)[1]
    assert (session["user"], session["may_see_status"]) == ("web", False)
    assert sorted(session["readable"], key=str) == [{"db": 0, "key": "motd"}, {"db": 2, "prefix": "web:"}]
    assert node.request("GET", "/console/session")[1]["readable"] is None


@pytest.mark.parametrize("words", ["MULTI", "SELECT 1", "SUBSCRIBE a", "BLPOP k 0", "XREAD BLOCK 0 STREAMS k $"])
def test_a_command_that_needs_a_connection_is_refused(node, words):
    assert b"needs a lasting connection" in run(node, *words.split())


@pytest.mark.parametrize("body", [b"", b"PING\r\n", b"*1\r\n$4\r\nPI", b"*0\r\n", encode_command(["PING"]) * 2])
def test_the_body_is_exactly_one_command(node, body):
    assert node.request("POST", "/console/command", body, RESP)[0] == 400


def test_a_form_cannot_send_a_command(node):
    assert node.request("POST", "/console/command", encode_command(["PING"]), {"Content-Type": "text/plain"})[0] == 415
    assert run(node, "PING", query="shard=none") == (404, "NOT_FOUND")


@pytest.mark.parametrize(("console", "reads"), [({}, b":0\r\n"), ({"enabled": False}, (404, "NOT_FOUND"))])
def test_the_settings_of_the_console_apply(tmp_path, console, reads):
    with running_cluster(tmp_path, 1, in_process=True, settings={"console": console}) as (node,):
        for words in "SET k v", "FLUSHALL", "EVAL x 0", "CLIENT KILL TYPE normal", "PUBLISH a b", "SCRIPT FLUSH":
            reply = run(node, *words.split())
            assert reply == reads or b"the console is read-only" in reply, words
        assert run(node, "DBSIZE") == reads
