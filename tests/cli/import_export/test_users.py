"""`fastkv user import` brings the users of a Redis along, and names what it leaves behind."""

import json
from codecs import BOM_UTF8
from hashlib import sha256
from pathlib import Path

import pytest
import redis

from tests.cli.import_export.following import Source
from tests.cli.in_process import run
from tests.framework.clients import Login, cli_environment, redis_client
from tests.framework.cluster import Node

pytestmark = pytest.mark.e2e

USERS = {
    "web": "on >first >pässword ~web:* &news +@all -@dangerous",
    "narrowed": "on >p ~a:* ~b:*:x +@read +select|0 (~c:* +set)",
    "disabled": "off >p ~* +@all",
    "open": "on nopass ~* +@all",
}


@pytest.fixture(autouse=True)
def no_users(call):
    yield
    call("ACL", "DELUSER", *USERS)


def import_users(node: Node, *arguments: str):
    return run("user", "import", *arguments, env=cli_environment(node))


def test_users_arrive_with_their_passwords_and_no_further_permission(node: Node, source: Source) -> None:
    for name, rules in USERS.items():
        source.call("ACL", "SETUSER", name, *rules.split())
    copied = run("import", source.url, env=cli_environment(node))
    assert "does not import Redis' users ('disabled', 'narrowed', 'open', 'web')" in copied.stderr

    result = import_users(node, source.url, "--json")
    report = json.loads(result.stdout)
    assert (result.exit_code, report["imported"]) == (1, ["narrowed", "web"])
    expected = [
        "user 'disabled' is not imported: its rule 'off'",
        "user 'narrowed' is imported without the rule '~b:*:x'",
        "user 'narrowed' is imported without the rule '+select|0'",
        "user 'narrowed' is imported without the rule '(~c:* resetchannels -@all +set)'",
        "user 'open' is not imported: its rule 'nopass'",
    ]
    assert [line[: len(start)] for line, start in zip(report["left_behind"], expected, strict=True)] == expected
    for password in "first", "pässword":
        with redis_client(node, Login("web", password)) as web:
            assert web.set("web:1", 1)
            with pytest.raises(redis.exceptions.NoPermissionError):
                web.flushall()
    digest = sha256(b"first").hexdigest()
    with pytest.raises(redis.AuthenticationError), redis_client(node, Login("web", digest)) as web:
        web.ping()


def test_a_file_replaces_a_user_only_on_request(node: Node, call, tmp_path: Path) -> None:
    call("ACL", "SETUSER", "web", "on", ">old", "+@all")
    (file := tmp_path / "users.acl").write_bytes(
        BOM_UTF8 + b"# users\r\nuser default on nopass +@all\r\n\r\nuser web on >new ~* +@all -bf.add\r\n"
    )
    assert "'web' is not imported, because it exists" in import_users(node, str(file)).stderr
    result = import_users(node, str(file), "--replace")
    assert "without the rule '-bf.add'" in result.stderr
    assert result.stdout == "1 of 1 users imported\n"
    with redis_client(node, Login("web", "new")) as web:
        assert web.get("k") is None


@pytest.mark.parametrize("text", ["requirepass s3cret", "user a on >s3cret\nuser a on", ""])
def test_another_file_is_refused_without_quoting_it(node: Node, tmp_path: Path, text: str) -> None:
    (file := tmp_path / "redis.conf").write_text(text)
    result = import_users(node, str(file))
    assert (result.exit_code, str(file) in result.stderr, "s3cret" in result.output) == (1, True, False)
