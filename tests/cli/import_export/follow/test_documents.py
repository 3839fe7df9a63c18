"""`--follow` copies JSON documents by value, whatever the source's module makes of a command."""

import random
import signal
import threading
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
from redis import ResponseError

from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow.target import APPLY, STATE_KEY, _flatten
from fastkv.import_export.follow.translator import Translator
from tests.api.redis.real_redis import REFERENCE
from tests.cli.import_export.following import Import, Source, everything, finish, run, running_redis
from tests.e2e.redis_collections import DEADLINE_MS, raw_redis
from tests.framework.cluster import Node
from tests.programs import find_program

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("cli-follow")]

MODULE = "rejson.so"
WRITES = f"""
JSON.SET A $ {{"a":1}}; JSON.SET A $ [1,2]; JSON.DEL A $.a; JSON.DEL A $[0]; JSON.DEL A; JSON.SET A $.a 2
JSON.MERGE A $ {{"a":null,"b":{{"c":null}}}}; JSON.MSET A $ {{"a":3}} B $ [4]; JSON.NUMINCRBY A $.a 1; JSON.CLEAR A
JSON.NUMPOWBY A $.a 2; JSON.ARRAPPEND A $ 5; JSON.DEL A $[?(@>"1")]; RENAME A B; RENAMENX A B; COPY A B REPLACE
COPY A B DB 1; MOVE A 1; MOVE A 0; SELECT 0; SELECT 1; PEXPIREAT A {DEADLINE_MS}; PERSIST A; DEL A; RPUSH A x
SETNX A 1; SET A 1 KEEPTTL; SADD A x; SUNIONSTORE A B A
""".strip().replace("\n", "; ").split("; ")


def with_module(test: Any) -> Any:
    return pytest.mark.long(pytest.mark.needs(REFERENCE, MODULE)(test))


@pytest.fixture
def source() -> Iterator[Source]:
    with running_redis("--loadmodule", find_program(MODULE), program=REFERENCE) as started:
        yield started


def test_a_change_marks_its_document_wherever_that_moves(call: Any) -> None:
    stream = 'JSON.SET a $ {"f":1}; JSON.DEL a $.f; RENAME a b; COPY b c DB 1; JSON.SET d $ 1; JSON.DEL d; RPUSH d x'
    translator = Translator(DatabaseChoice(), 0)
    writes = [write for text in stream.split("; ") for write in translator.translate(text.encode().split(), 0).writes]
    assert call("EVAL", APPLY, 1, STATE_KEY, "", "batch", "{}", 0, "", 0, *_flatten(writes)) == [b"applied"]
    assert {b"stale 0 b", b"stale 1 c"} < set(call("HKEYS", STATE_KEY))
    assert (call("JSON.GET", "b"), call("LRANGE", "d", 0, -1)) == (b'{"f":1}', [b"x"])


@with_module
def test_a_document_that_becomes_empty_is_kept(node: Node, source: Source, call: Any) -> None:
    source.call("JSON.SET", "cart", "$", '{"apple":1}')
    source.call("PEXPIREAT", "cart", DEADLINE_MS)
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        source.call("JSON.DEL", "cart", "$.apple")
        importer.wait_until(lambda: call("JSON.GET", "cart") != b'{"apple":1}', "the change")
        assert run(node, source.url, "--cutover").exit_code == 0
    assert (call("JSON.GET", "cart"), call("PEXPIRETIME", "cart")) == (b"{}", DEADLINE_MS)


@with_module
@pytest.mark.parametrize("seed", range(3))
def test_random_changes_arrive_despite_lag_and_restarts(node: Node, source: Source, seed: int) -> None:
    choices = random.Random(seed)

    def write(count: int) -> None:
        for _ in range(count):
            names = dict(zip("AB", choices.sample(range(30), 2), strict=True))
            with suppress(ResponseError):       # most commands fit only some of the keys
                source.call(*(names.get(word, word) for word in choices.choice(WRITES).split()))

    for _ in range(2):
        with Import(node.endpoint, source.url, "--follow") as importer:
            importer.catch_up(source, node)
            write(1500)
            importer.process.send_signal(signal.SIGSTOP)
            write(1500)
            importer.process.send_signal(signal.SIGCONT)
            write(1500)
            assert importer.process.poll() is None, importer.output
        source.call("CONFIG", "SET", "repl-backlog-size", "64mb")
    result = run(node, source.url, "--cutover")
    assert result.exit_code == 0, result.output
    assert (everything(node), source.info("sync_full")) == (everything(source.url), "1")


@with_module
def test_a_cutover_succeeds_while_documents_keep_changing(node: Node, source: Source, call: Any) -> None:
    for key in range(2000):
        source.call("JSON.SET", key, "$", "0")
    stop = threading.Event()

    def write() -> None:
        with raw_redis(source.url) as writer:
            while not stop.is_set():
                writer("JSON.NUMINCRBY", random.randrange(2000), "$", 1)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        status, output = finish(node.endpoint, source.url, "--cutover")
        assert status == 0, output
        assert call("JSON.MGET", *range(2000), "$") == source.call("JSON.MGET", *range(2000), "$")
    finally:
        stop.set()
        source.call("CLIENT", "UNPAUSE")
        thread.join()


@with_module
def test_documents_that_cannot_be_read_prevent_the_end(node: Node, source: Source, call: Any) -> None:
    source.call("JSON.SET", "k", "$", "[1]")
    source.call("ACL", "SETUSER", "default", "-json.get")
    with Import(node.endpoint, source.url, "--follow") as importer:
        importer.catch_up(source, node)
        source.call("JSON.ARRAPPEND", "k", "$", 2)
        status, output = importer.wait()
    assert (status, "+json.get" in output) == (1, True), output
    assert run(node, source.url, "--cutover").exit_code == 1
    result = run(node, source.url, "--detach")
    assert (result.exit_code, "(1, such as 'k') lack their last changes" in result.stderr) == (1, True)
    assert run(node, source.url, "--detach", "--allow-partial").exit_code == 0
    assert call("JSON.GET", "k") == b"[1]"
