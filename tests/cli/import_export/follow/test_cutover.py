"""`fastkv import --cutover` and `--detach` end following."""

import socket
from typing import Any

import pytest

from fastkv.import_export.follow import cutover
from fastkv.import_export.follow.deadlines import HOLD_MS
from tests.api.redis.real_redis import NEWER_SERVERS, VALKEY_9, both_installed
from tests.cli.import_export.follow.faults import before_the_pause, fail_in_the_pause
from tests.cli.import_export.following import PATIENCE_S, Import, Source, everything, run, running_redis
from tests.framework.cluster import Node, eventually

pytestmark = [pytest.mark.e2e, both_installed, pytest.mark.xdist_group("cli-follow")]


def test_writers_stay_paused_and_following_cannot_start_again(node: Node, source: Source, call: Any) -> None:
    source.call("SET", "k", "old")
    assert "cutover complete" in run(node, source.url, "--cutover").stdout
    with socket.create_connection(("127.0.0.1", source.port)) as writer:
        writer.sendall(b"SET k lost\r\n")
        eventually(lambda: source.info("blocked_clients") == "1", within_s=PATIENCE_S, what="a paused writer")
    call("SET", "k", "new")
    assert "fastkv may have newer data than Redis" in run(node, source.url, "--follow").stderr
    assert "the cutover was already complete" in run(node, source.url, "--cutover").stdout
    assert source.call("GET", "k") == b"old"
    source.call("CLIENT", "UNPAUSE")
    source.call("SET", "k", "only in Redis")
    assert "Redis has changed since following ended" in run(node, source.url, "--cutover").stderr
    assert call("GET", "k") == b"new"


def test_distant_deadlines_are_released_before_the_pause_and_all_others_in_it(
    node: Node, source: Source, call: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cutover, "MARGIN_S", 2000)
    for key, ttl_s in {"distant": 9000, "near": 1000, "to rename": 1000, "to move": 1000}.items():
        source.call("SET", key, "v", "EX", ttl_s)
    many = "redis.call('SELECT', 9) for n = 1, 2500 do redis.call('SET', n, 'v', 'EX', 1000 + n) end"
    source.call("EVAL", many, 0)
    held = []

    def change_deadlines() -> None:
        held.extend(key for key in ("distant", "near") if call("PEXPIRETIME", key) > HOLD_MS)
        source.call("SET", "new", "v", "EX", 9000)
        source.call("EXPIRE", "distant", 8000)
        source.call("COPY", "near", "copied", "DB", 2)
        source.call("RENAME", "to rename", "renamed")
        source.call("MOVE", "to move", 1)

    before_the_pause(monkeypatch, change_deadlines)
    assert run(node, source.url, "--cutover").exit_code == 0
    assert (held, everything(node)) == (["near"], everything(source.url))
    total = "redis.call('SELECT', 9) local t = 0 for n = 1, 2500 do t = t + redis.call('PEXPIRETIME', n) end return t"
    assert call("EVAL_RO", total, 0) == source.call("EVAL_RO", total, 0)


@pytest.mark.parametrize("program", NEWER_SERVERS)
def test_conditions_compare_true_deadlines(
    node: Node, call: Any, program: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cutover, "MARGIN_S", 2000)
    conditions = ["NX", "XX", "GT", "LT", *["XX GT", "XX LT"] * (program == VALKEY_9)]
    cases = {f"{condition} {ttl_s}": (ttl_s, *condition.split()) for condition in conditions for ttl_s in (1500, 7000)}
    ttls_s = {"held": 1000, "also held": 1800, "released": 5000, "also released": 9000}
    fields = ("FIELDS", 6, *ttls_s, "permanent", "missing")
    with running_redis(program=program) as source:
        for key in cases:
            source.call("HSET", key, "permanent", 1)
            source.call("EXPIRE", key, 5000)
            for field, ttl_s in ttls_s.items():
                source.call("HSETEX", key, "EX", ttl_s, "FIELDS", 1, field, 1)

        def change_deadlines() -> None:
            for key, arguments in cases.items():
                source.call("HEXPIRE", key, *arguments, *fields)
                source.call("EXPIRE", key, *arguments)

        before_the_pause(monkeypatch, change_deadlines)
        result = run(node, source.url, "--cutover")
        assert result.exit_code == 0, result.output
        for key in cases:
            assert call("HPEXPIRETIME", key, *fields) == source.call("HPEXPIRETIME", key, *fields), key
        assert everything(node) == everything(source.url)


def test_a_follower_resumes_after_a_failed_cutover_and_ends_with_a_successful_one(
    node: Node, source: Source, call: Any
) -> None:
    source.call("SET", "session", "v", "EX", 9000)
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        with pytest.MonkeyPatch.context() as monkeypatch:
            fail_in_the_pause(monkeypatch)
            before_the_pause(monkeypatch, lambda: importer.wait_for_output("waiting for its result"))
            assert run(node, source.url, "--cutover").exit_code == 1
        importer.catch_up(source, node)
        assert call("PEXPIRETIME", "session") > HOLD_MS
        assert run(node, source.url, "--cutover").exit_code == 0
        source.call("CONFIG", "SET", "port", 0)
        source.call("CLIENT", "KILL", "TYPE", "replica")
        assert importer.wait()[0] == 0, importer.output


@pytest.mark.long
def test_a_second_follower_replaces_the_first(node: Node, source: Source) -> None:
    with Import(node.endpoint, source.url, "--follow") as first:
        first.catch_up(source, node)
        with Import(node.endpoint, source.url, "--follow") as second:
            assert (first.wait()[0], "another import has taken over" in first.output) == (1, True)
            assert run(node, source.url, "--detach").exit_code == 0
            assert second.wait()[0] == 0


@pytest.mark.long
def test_a_failed_cutover_ends_the_pause_and_can_be_repeated(node: Node, source: Source, call: Any) -> None:
    source.call("SET", "session", "v", "EX", 9000)
    with pytest.MonkeyPatch.context() as monkeypatch:
        fail_in_the_pause(monkeypatch)
        assert "the cutover failed: the link broke" in run(node, source.url, "--cutover").stderr
    assert call("PEXPIRETIME", "session") < HOLD_MS
    source.call("INCR", "counter")
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        assert call("PEXPIRETIME", "session") > HOLD_MS
        assert run(node, source.url, "--cutover").exit_code == 0
        source.call("CLIENT", "UNPAUSE")
        expected = everything(source.url)
        source.call("INCR", "counter")
        assert importer.wait()[0] == 0
    assert (everything(node), source.info("sync_full")) == (expected, "1")


@pytest.mark.long
def test_a_key_that_expires_after_a_failed_cutover_causes_a_new_snapshot(node: Node, source: Source, call: Any) -> None:
    source.call("SET", "session", "v", "EX", 9000)
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(cutover, "MARGIN_S", 0)
        fail_in_the_pause(monkeypatch)
        source.call("EXPIRE", "session", 15)
        assert run(node, source.url, "--cutover").exit_code == 1
    assert source.call("PERSIST", "session") == 1
    eventually(lambda: not call("EXISTS", "session"), within_s=PATIENCE_S, what="the released deadline")
    assert "keys have expired in fastkv since a cutover began" in run(node, source.url, "--cutover").stderr
    assert call("TTL", "session") == -1


@pytest.mark.long
def test_detaching_needs_no_redis(node: Node, source: Source) -> None:
    source.call("SET", "session", "v", "EX", 9000)
    assert "nothing to detach" in run(node, source.url, "--detach").stderr
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
    expected = everything(source.url)
    source.call("CONFIG", "SET", "port", 0)
    assert "Connection refused" in run(node, source.url, "--cutover").stderr
    assert run(node, source.url, "--detach").exit_code == 0
    assert everything(node) == expected


def test_a_denied_pause_names_the_alternative(node: Node, source: Source, call: Any) -> None:
    source.call("ACL", "SETUSER", "default", "-client|pause")
    assert "wait until --follow shows a lag of 0 bytes, and run --detach" in run(node, source.url, "--cutover").stderr
    assert call("DBSIZE") == 0


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("-", "--follow"), "--follow requires the URL of a running Redis"),
        (("URL", "--cutover", "--dry-run"), "--cutover cannot be combined with --dry-run"),
        (("URL", "--detach", "--follow"), "--detach cannot be combined with --follow"),
        (("URL", "--follow", "--primary-only"), "--primary-only requires --cutover"),
        (("URL", "--follow", "--db", "1"), "requires --source-db"),
    ],
)
def test_conflicting_options_are_refused(node: Node, source: Source, arguments: tuple[str, ...], message: str) -> None:
    result = run(node, *(source.url if word == "URL" else word for word in arguments))
    assert (result.exit_code, message in result.stderr) == (2, True), result.stderr
