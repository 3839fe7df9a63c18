"""An import leaves the cluster with what its source has, or says what differs."""

import json
import os
import shutil
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import Result

from fastkv.client import AsyncClient, connect
from fastkv.import_export.collections.collection_reader import CollectionReader
from fastkv.import_export.extra_keys import PAGE_KEYS
from fastkv.import_export.records import BadImportError
from fastkv.import_export.redis import redis_source
from fastkv.import_export.redis.redis_source import RedisSource
from tests.api.redis.real_redis import RealRedis, both_installed, redis_7_0
from tests.cli.in_process import run
from tests.e2e.redis_collections import raw_redis
from tests.fixtures.features import PASSWORD
from tests.framework.cluster import Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, both_installed, pytest.mark.xdist_group("complete imports")]

DATABASES = (0, 1, 2)
LIBRARY = b"#!lua name=billing\nredis.register_function('charge', function() end)"


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[RealRedis]:
    with closing(redis_7_0(tmp_path, databases=len(DATABASES))) as started:
        yield started


def send(redis: RealRedis, *commands: str) -> None:
    for command in commands:
        assert not redis(*command.encode().split()).startswith(b"-"), command


def source_of(redis: RealRedis, form: str) -> str:
    if form == "url":
        return f"unix://{redis.directory}/redis.sock"
    send(redis, "save")
    return str(redis.directory / "dump.rdb")


def load(node: Node, source: str | Path, *options: str) -> Result:
    return run("import", str(source), *options, "--endpoints", node.endpoint)


def stored(node: Node) -> set[str]:
    with connect(node.endpoint) as kv:
        return {f"{db}:{item.key.decode()}" for db in DATABASES for item in kv.scan(keys_only=True, db=db)}


def put(node: Node, *names: str) -> None:
    for db, _, key in (name.partition(":") for name in names):
        with connect(node.endpoint, db=int(db)) as kv:
            kv.put(key, "stored")


# -- append-only files -------------------------------------------------------------------------------------------------


def test_append_only_files_are_refused_and_the_remedy_works(tmp_path: Path, node: Node) -> None:
    (data := tmp_path / "data").mkdir()
    with closing(redis_7_0(data, options=["--appendonly", "yes", "--appendfsync", "always"])) as redis:
        send(redis, "set balance 100", "save", "bgrewriteaof")
        eventually(lambda: b"aof_rewrite_in_progress:0" in redis(b"info"), within_s=60, what="the rewrite")
        send(redis, "set balance 5")
    (data / "redis.sock").unlink()
    os.utime(data / "dump.rdb", (0, 0))
    files = sorted((data / "appendonlydir").iterdir())
    base, commands, manifest = files
    assert [file.suffix for file in files] == [".rdb", ".aof", ".manifest"]
    for source in (data, data / "appendonlydir", *files, shutil.copy(base, tmp_path / "renamed")):
        result = load(node, source)
        assert (result.exit_code, "redis-server --dir COPY --appendonly yes" in result.stderr) == (1, True), source
    for file in (commands, manifest):
        result = load(node, shutil.copy(file, tmp_path / "renamed"))
        assert (result.exit_code, "start Redis on the data" in result.stderr) == (1, True), file
    assert not stored(node)

    assert load(node, base, "--allow-partial").exit_code == 0
    result = load(node, data / "dump.rdb")
    assert (result.exit_code, "may lack the latest writes" in result.stderr) == (1, True)
    with connect(node.endpoint) as kv:
        assert kv.get("balance").value == b"100"
        with closing(redis_7_0(shutil.copytree(data, tmp_path / "copy"), options=["--appendonly", "yes"])) as redis:
            result = load(node, source_of(redis, "rdb"), "--replace")
        assert (result.exit_code, result.stderr, kv.get("balance").value) == (0, "", b"5")


def test_another_directory_is_a_usage_error(tmp_path: Path, node: Node) -> None:
    result = load(node, tmp_path)
    assert (result.exit_code, "is a directory" in result.stderr) == (2, True)


# -- what is not a key -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("form", ["url", "rdb"])
def test_a_function_library_is_imported(redis: RealRedis, node: Node, form: str) -> None:
    redis(b"function", b"load", LIBRARY)
    assert load(node, source_of(redis, form)).stderr == ""
    with raw_redis(node) as call:
        assert call("FUNCTION", "LIST", "WITHCODE")[0][-1] == LIBRARY
        call("FUNCTION", "FLUSH")


def test_a_user_who_may_not_list_libraries_must_do_without(redis: RealRedis, node: Node) -> None:
    send(redis, "acl setuser default -function")
    assert load(node, source_of(redis, "url")).exit_code == 1
    result = load(node, source_of(redis, "url"), "--source-db", "0")
    assert (result.exit_code, "function libraries are not imported" in result.stderr) == (0, True)


def test_a_server_without_functions_has_no_libraries(tmp_path: Path) -> None:
    with closing(redis_7_0(tmp_path, options=["--rename-command", "FUNCTION", "hidden"])):
        assert RedisSource(f"unix://{tmp_path}/redis.sock", 30).libraries() == []


def test_a_restart_of_redis_fails_the_import(tmp_path: Path) -> None:
    with closing(redis_7_0(tmp_path)) as redis:
        send(redis, "set k v", "save")
        entries = RedisSource(source_of(redis, "url"), 30).entries([0])
        next(entries)
    with closing(redis_7_0(tmp_path)), pytest.raises(BadImportError, match="restarted or failed over"):
        next(entries)


# -- keys that the source does not have --------------------------------------------------------------------------------


@pytest.mark.parametrize("form", ["url", "rdb"])
def test_a_repeated_import_does_not_revive_finished_jobs(redis: RealRedis, node: Node, form: str) -> None:
    send(redis, "rpush jobs a", "set stays v", "select 1", "rpush stays b")
    assert load(node, source_of(redis, form)).stderr == ""
    send(redis, "lpop stays", "select 0", "lpop jobs")
    source, before = source_of(redis, form), stored(node)

    result = load(node, source)
    assert result.exit_code == 0
    assert "were kept ('jobs', 'stays' in database 1)" in result.stderr
    assert "--delete" in result.stderr
    assert json.loads(load(node, source, "--json").stdout)["extra"] == 2
    result = load(node, source, "--delete", "--dry-run")
    assert result.stdout == "0 new, 0 replaced, 1 unchanged, 0 refused, 2 deleted; nothing was written\n"
    assert "would be deleted ('jobs', " in result.stderr
    assert stored(node) == before

    assert load(node, source, "--delete", "--source-db", "1").stdout.endswith(", 1 deleted\n")
    assert stored(node) == {"0:jobs", "0:stays"}
    result = load(node, source, "--delete")
    assert (result.exit_code, result.stderr, stored(node)) == (0, "", {"0:stays"})
    send(redis, "flushall")
    assert load(node, source_of(redis, form), "--delete").exit_code == 0
    assert not stored(node)


def test_only_the_written_database_loses_keys(redis: RealRedis, node: Node) -> None:
    put(node, "0:other", "1:other", "2:old")
    send(redis, "select 1", "set k v")
    assert load(node, source_of(redis, "url") + "?db=1", "--db", "2", "--delete").exit_code == 0
    assert stored(node) == {"0:other", "1:other", "2:k"}


def test_the_database_in_a_url_keeps_its_number(redis: RealRedis, node: Node) -> None:
    put(node, "0:other", "1:old")
    send(redis, "select 1", "set k v")
    assert load(node, source_of(redis, "url") + "?db=1", "--delete").exit_code == 0
    assert stored(node) == {"0:other", "1:k"}


def test_databases_that_redis_hides_keep_their_keys(redis: RealRedis, node: Node) -> None:
    put(node, "0:old", "1:hidden")
    send(redis, "acl setuser default -info -select")
    result = load(node, source_of(redis, "url"), "--delete")
    assert (result.exit_code, "list its databases" in result.stderr, len(stored(node))) == (1, True, 2)
    assert "only database 0 is read" in load(node, source_of(redis, "url"), "--allow-partial").stderr
    assert load(node, source_of(redis, "url"), "--delete", "--source-db", "0").exit_code == 0
    assert stored(node) == {"1:hidden"}


def test_a_file_covers_its_own_databases_and_a_prefix(tmp_path: Path, node: Node) -> None:
    put(node, "0:a", "0:app/old", "0:app0", "1:app/other")
    (file := tmp_path / "settings.csv").write_text("key,value\napp/new,1\n")
    assert load(node, file).stderr == ""
    assert load(node, file, "--delete-prefix", "app/").exit_code == 0
    assert stored(node) == {"0:a", "0:app/new", "0:app0", "1:app/other"}
    assert load(node, file, "--delete").exit_code == 0
    assert stored(node) == {"0:app/new", "1:app/other"}


def test_an_export_with_collections_warns_too(tmp_path: Path, node: Node) -> None:
    put(node, "0:finished")
    (file := tmp_path / "all.jsonl").write_text('{"key": "jobs", "type": "list", "elements": ["a"]}\n')
    assert "were kept ('finished')" in load(node, file).stderr


def test_keys_are_deleted_on_every_page(tmp_path: Path, node: Node) -> None:
    keys = [f"{number:05}" for number in range(2 * PAGE_KEYS + 10)]
    with connect(node.endpoint) as kv:
        kv.put_many(dict.fromkeys(keys, "v"))
    (file := tmp_path / "half.json").write_text(json.dumps(dict.fromkeys(keys[::2], "v")))
    for options in (["--dry-run"], []):
        summary = json.loads(load(node, file, "--delete", "--json", *options).stdout)
        assert (summary["deleted"], summary["extra"]) == (len(keys) // 2, 0)
    assert stored(node) == {f"0:{key}" for key in keys[::2]}


def test_leased_keys_and_those_of_refused_entries_are_kept(tmp_path: Path, node: Node) -> None:
    put(node, "0:refused", "0:expired")
    with connect(node.endpoint) as kv:
        kv.put("lock", "", lease=kv.grant(3600))
    (file := tmp_path / "all.jsonl").write_text(
        '{"key": "refused", "value": "v", "lease": 7}\n'
        '{"key": "expired", "value": "v", "expires_at": "2001-01-01T00:00:00Z"}\n'
    )
    result = load(node, file, "--delete")
    assert (result.exit_code, "have a lease, and were kept ('lock')" in result.stderr) == (1, True)
    assert stored(node) == {"0:refused", "0:lock"}


@pytest.mark.parametrize(
    ("text", "options", "status", "message"),
    [
        ('{"key": "old", "value": 1}\n{"key": "a", "value": "1"}\n', ["--delete"], 1, "no key was deleted"),
        ('{"key": "a", "value": "1"}\n{"key": "ol', ["--delete"], 1, "truncated"),
        ("", ["--delete"], 1, "the file is empty"),
        ("a,1\n", ["--delete", "--allow-partial"], 2, "cannot be combined"),
        ("a,1\n", ["--delete-prefix", ""], 2, "must not be empty"),
        ('{"key": "a", "value": "1"}\n', ["--delete", "--source-db", "7", "--db", "0"], 1, "no keys in database 7"),
    ],
)
def test_a_doubtful_source_deletes_nothing(
    tmp_path: Path, node: Node, text: str, options: list[str], status: int, message: str
) -> None:
    put(node, "0:old")
    (file := tmp_path / "file").write_text(text)
    result = load(node, file, *options)
    assert (result.exit_code, message in result.stderr) == (status, True), result.stderr
    assert "0:old" in stored(node)


def test_a_key_that_becomes_a_lock_meanwhile_is_kept(
    tmp_path: Path, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(node, "0:lock")
    delete = AsyncClient.delete

    async def lock_first(kv: AsyncClient, key: bytes, **options: int) -> bool:
        await kv.put(key, "held", lease=await kv.grant(3600))
        return await delete(kv, key, **options)

    monkeypatch.setattr(AsyncClient, "delete", lock_first)
    (file := tmp_path / "a.csv").write_text("key,value\na,1\n")
    result = load(node, file, "--delete")
    assert (result.exit_code, result.stderr) == (1, "'lock': not deleted, because another client has changed it\n")
    assert stored(node) == {"0:a", "0:lock"}


@pytest.mark.long
def test_a_denied_deletion_is_reported(tmp_path: Path, redis: RealRedis, monkeypatch: pytest.MonkeyPatch) -> None:
    send(redis, "set app/new v")
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster
        put(node, "0:app/old", "0:shared/old", "0:secret")
        with connect(node.endpoint) as kv:
            kv.admin({"do": "rules", "set": "user", "name": "root", "roles": ["admin"], "password": PASSWORD})
            kv.admin({"do": "rules", "set": "role", "name": "app", "read": ["app/*", "shared/*"], "write": ["app/*"]})
            kv.admin({"do": "rules", "set": "user", "name": "app", "roles": ["app"], "password": PASSWORD})
        node.stop()
        cluster.configure(auth={"enabled": True})
        node.headers["Authorization"] = "Basic " + b64encode(f"root:{PASSWORD}".encode()).decode()
        cluster.start()
        monkeypatch.setenv("FASTKV_USER", "app")
        monkeypatch.setenv("FASTKV_PASSWORD", PASSWORD)
        source = source_of(redis, "url")
        result = load(node, source)
        assert (result.exit_code, result.stderr) == (0, "")
        result = load(node, source, "--delete")
        assert result.exit_code == 1
        assert f"no key was deleted in databases {', '.join(map(str, range(16)))}: permission denied" in result.stderr
        result = load(node, source, "--source-db", "0", "--delete-prefix", "shared/")
        assert (result.exit_code, "'shared/old': not deleted: " in result.stderr) == (1, True)
        result = load(node, source, "--source-db", "0", "--delete-prefix", "app/")
        assert (result.exit_code, result.stdout.endswith(", 1 deleted\n")) == (0, True)


def test_without_watch_a_large_collection_is_read_until_two_reads_agree(
    redis: RealRedis, monkeypatch: pytest.MonkeyPatch
) -> None:
    send(redis, "rpush jobs a b c d e f", "acl setuser default -watch")
    original, pops = CollectionReader._page, [["lpop jobs"]]

    def pop_after_the_first_page(reader: CollectionReader, command: object) -> object:
        page = original(reader, command)
        send(redis, *(pops.pop() if pops else ()))
        return page

    monkeypatch.setattr(CollectionReader, "_page", pop_after_the_first_page)
    monkeypatch.setattr(redis_source, "PAGE_SIZES", (2, 2, 2))
    monkeypatch.setattr(redis_source, "FIRST_PAGES", {})
    (entry,) = RedisSource(source_of(redis, "url"), 30).entries([0])
    assert b"".join(row[0] for row in entry.elements) == b"bcdef"
