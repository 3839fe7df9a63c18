"""Functions and the TTLs of hash fields move in from Redis 8 and Valkey 9, and back."""

import pytest
from click.testing import CliRunner

from fastkv.cli import cli
from tests.api.redis.real_redis import NEWER_SERVERS, VALKEY_9
from tests.cli.import_export.following import Import, everything, finish, running_redis
from tests.e2e.redis_collections import raw_redis
from tests.fixtures.redis_state import DEADLINE_MS, LIBRARY, check, fill

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("cli-follow"), pytest.mark.parametrize("program", NEWER_SERVERS)]

CHANGES = f"""
HSET h a 1 b 2 c 3 d 4 e 5; HEXPIRE h 5000 FIELDS 2 a b; HPEXPIRE h 7000000 NX FIELDS 2 b c; HINCRBYFLOAT h a 0.5
HEXPIRE h 6000 GT FIELDS 3 b c d; HGETEX h EX 8000 FIELDS 2 d e; HGETEX h PERSIST FIELDS 1 d; HPERSIST h FIELDS 1 e
HSETEX h FNX PXAT {DEADLINE_MS} FIELDS 2 f 1 g 2; HSETEX h KEEPTTL FIELDS 1 f 3; HSETEX h EX 9000 FIELDS 2 i 1 j 1
HEXPIRE h 0 FIELDS 1 j; HSET h g 4; COPY h copied
"""


def deadlines(where):
    with raw_redis(where) as call:
        return {key: call("HPEXPIRETIME", key, "FIELDS", 9, *"abcdefgij") for key in ("h", "copied", "restored")}


@pytest.mark.sample
def test_following(node, call, program):
    with running_redis(program=program) as source:
        fill(source.call)
        with Import(node.endpoint, source.url, "--follow", "--json") as importer:
            importer.catch_up(source, node)
            for command in CHANGES.strip().replace("\n", ";").split(";"):
                source.call(*command.split())
            source.call("RESTORE", "restored", 0, source.call("DUMP", "h"))
            for name in ("added", "deleted"):
                source.call("FUNCTION", "LOAD", LIBRARY.replace("sessions", name).replace("touch", name))
            source.call("FUNCTION", "DELETE", "deleted")
            importer.catch_up(source, node)
            assert min(each[0] for each in deadlines(node).values()) > 2 * DEADLINE_MS, "they are held"
            assert finish(node.endpoint, source.url, "--cutover")[0] == 0
        assert everything(node) == everything(source.url)
        assert deadlines(node) == deadlines(source.url)
    assert [library[1] for library in call("FUNCTION", "LIST")] == [b"added", b"sessions"]
    check(call)


def test_copying_in_and_out(node, call, program, tmp_path):
    def export(name, *options):
        done = CliRunner().invoke(cli, ["export", "", str(tmp_path / name), *options, "--endpoints", node.endpoint])
        assert done.exit_code == 0, done.output
        return done.output

    with running_redis("--dir", str(tmp_path), program=program) as source:
        fill(source.call)
        source.call("SAVE")
        for origin in (source.url, str(tmp_path / "dump.rdb")):
            call("FLUSHALL")
            call("FUNCTION", "FLUSH")
            assert finish(node.endpoint, origin)[0] == 0
            check(call)
        for key in ("small", "large"):
            call("RESTORE", key, 0, source.call("DUMP", key), "REPLACE")
    export("keys.jsonl")
    call("HPERSIST", "small", "FIELDS", 2, 0, 2)
    call("HEXPIRE", "visitor", 1000, "FIELDS", 1, "visits")
    assert "2 replaced" in finish(node.endpoint, str(tmp_path / "keys.jsonl"), "--replace")[1]
    options = ["--target=valkey-9.1"] * (program == VALKEY_9)
    assert ("Redis 7.4" in export("dump.rdb", *options)) == (not options)
    with running_redis("--dir", str(tmp_path), program=program) as back:
        check(back.call)
