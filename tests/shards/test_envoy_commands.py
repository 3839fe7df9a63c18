"""Each Redis command through Envoy equals that on a direct connection or is refused, as docs/envoy.md lists.

One client sends the command, in a pipeline and in a transaction. Between its steps, another client counts on the same
shard, so that its replies show any state that leaks from the first.
"""

import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any, NamedTuple

import pytest

from fastkv.api.redis.dispatch import COMMANDS
from tests.api.redis.client import OK, Client
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.shards.deployment import HIGH, LOW, Deployment, cluster_port
from tests.shards.envoy import GUIDE, PASSWORD, start_envoy, wait_until_routing
from tests.shards.envoy_cases import CASES, COLLECT, LIBRARY, SCRIPT, SEED

pytestmark = pytest.mark.xdist_group("envoy commands")

Words = tuple[str | bytes, ...]
ERROR = "an error"
ENDS_PIPELINE = ("quit", "multi")
ENDS_TRANSACTION = ("quit", "exec", "discard")
FAILS_DIRECTLY = ("exec", "discard", "script|kill")
REFUSED, ONLY_IN_MULTI, NOT_IN_MULTI, OWN_REPLY = "Refused", "Only in", "Not in", "Envoy's own"
ROWS = {
    name.lower(): row
    for row in (REFUSED, ONLY_IN_MULTI, NOT_IN_MULTI, OWN_REPLY)
    for name in re.findall(r"`([^`]+)`", re.findall(rf"^\| {row}[^|]*\|(.*)", GUIDE.read_text(), re.MULTILINE)[0])
}
"""The row of the guide's table for each command in it."""


class Run(NamedTuple):
    """What two clients saw."""

    replies: list[Any]
    """To the command, if there was one."""
    result: Any
    """The reply to EXEC, or else the keys as the next command of the pipeline found them."""
    bystander: list[Any]
    """The other client's replies, which include the keys that were left."""


def row_of(example: list[str]) -> str | None:
    return ROWS.get(" ".join(example[:2])) or ROWS.get(example[0])


def without_error_texts(reply: Any) -> Any:
    if isinstance(reply, list):
        return list(map(without_error_texts, reply))
    return ERROR if isinstance(reply, Exception) else reply


class Route(NamedTuple):
    """A way to the shard of `tag`."""

    connect: Callable[[], Client]
    tag: str

    def run(self, *commands: Words, in_multi: bool) -> Run:
        """Execute one command or none."""
        name = commands[0][0] if commands else ""
        seed = ("eval", SEED, 1, self.tag)
        collect = ("eval", COLLECT, 1, self.tag)
        count = f"incr {self.tag}count"
        count_other = f"incr {self.tag}other"
        with closing(self.connect()) as client, closing(self.connect()) as other:
            assert other("set", f"{self.tag}other", 0) == OK
            if in_multi:
                assert client(*seed) == 1
            before = ["multi", count] if in_multi else [seed]
            after = [] if in_multi or name in ENDS_PIPELINE else [collect]
            client.send(*before, *commands, *after)
            other.send(("eval", "return ARGV[1]", 1, self.tag, "own reply"))
            assert client.answers(len(before)) == ([OK, b"QUEUED"] if in_multi else [1])
            replies = without_error_texts(client.answers(len(commands)))
            result = client.answers(len(after))
            bystander = [other.answer(), other(count_other)]
            if in_multi and name not in ENDS_TRANSACTION:
                result = without_error_texts(client.replies(count, "exec")[1])
            bystander += other.replies(count_other, collect, f"getdel {self.tag}other")
        return Run(replies, result, bystander)


class Shard(NamedTuple):
    proxied: Route
    direct: Route
    dump: bytes

    def fill_in(self, example: list[str]) -> Words:
        return tuple(self.dump if word == "DUMP" else word.replace("@", self.direct.tag) for word in example)


@pytest.fixture(scope="module")
def shards(tmp_path_factory) -> Iterator[list[Shard]]:
    """Provide two shards, so that Envoy's choice is wrong for one of them if it does not find a command's key."""

    def prepare(node, tag: str) -> Shard:
        def connect() -> Client:
            client = Client(cluster_port(node), node.tls)
            assert client("auth", "app", PASSWORD) == OK
            return client

        with closing(connect()) as client:
            assert client("function", "load", LIBRARY) == b"cases"
            client("set", tag, "dumped")
            dump, _ = client.replies(f"dump {tag}", f"del {tag}")
        return Shard(Route(lambda: Client(port), tag), Route(connect, tag), dump)

    with Deployment(tmp_path_factory.mktemp("envoy"), secure=True) as deployment:
        (a,), (b,) = deployment.start(a=1, b=1)
        add_user([a, b], "app", "admin", password=PASSWORD)      # so that no refusal is for lack of a permission
        port = wait_until_routing(start_envoy(deployment))
        yield [prepare(a, LOW), prepare(b, HIGH)]


def test_each_command_has_a_case() -> None:
    assert {command.name for command in COMMANDS.values() if not command.group} <= CASES.keys()


def test_the_guide_lists_only_commands_that_exist() -> None:
    assert {name.split()[0].encode() for name in ROWS} <= COMMANDS.keys()


def each_example(shards: list[Shard], name: str) -> Iterator[tuple[Shard, Words, str | None]]:
    """Yield each shard and example of a command, with its row in the guide."""
    for shard in shards:
        with closing(shard.direct.connect()) as client:
            client("script", "load", SCRIPT)
    for shard in shards:
        for example in CASES[name]:
            yield shard, shard.fill_in(example), row_of(example)


@pytest.mark.long
@pytest.mark.sample("select", "watch", "mget", "bitop", "scan", "hsetex")
@pytest.mark.parametrize("name", CASES)
def test_a_command_in_a_pipeline(shards, name) -> None:
    for shard, words, row in each_example(shards, name):
        proxied = shard.proxied.run(words, in_multi=False)
        if row in (REFUSED, ONLY_IN_MULTI):
            assert proxied == shard.direct.run(in_multi=False)._replace(replies=[ERROR])
        elif row == OWN_REPLY:
            assert proxied == shard.direct.run(in_multi=False)._replace(replies=proxied.replies)
        else:
            assert proxied == shard.direct.run(words, in_multi=False)
            assert (proxied.replies == [ERROR]) == (name in FAILS_DIRECTLY), "the example must be valid"


@pytest.mark.long
@pytest.mark.sample("select", "exists", "fcall", "eval")
@pytest.mark.parametrize("name", CASES)
def test_a_command_in_a_transaction(shards, name) -> None:
    command = COMMANDS[name.encode()]
    has_keys = command.in_engine and (command.keys.first or command.keys.is_movable)
    for shard, words, row in each_example(shards, name):
        proxied = shard.proxied.run(words, in_multi=True)
        if proxied.result == "EXECABORT":
            assert row == REFUSED
            assert proxied == shard.direct.run(("no-such-command",), in_multi=True)
        elif proxied.replies == [b"QUEUED"] or name in ENDS_TRANSACTION:
            assert row not in (REFUSED, NOT_IN_MULTI)
            assert proxied == shard.direct.run(words, in_multi=True)
            assert name in ENDS_TRANSACTION or proxied.result[1] != ERROR, "the example must be valid"
        else:       # Envoy has omitted it
            assert row == NOT_IN_MULTI or name == "watch" or not has_keys
            assert name != "select", "the rest would commit to another database"
            assert proxied.replies == [ERROR] or name in ("ping", "echo", "time")
            assert proxied == shard.direct.run(in_multi=True)._replace(replies=proxied.replies)


@pytest.fixture
def clients(shards) -> Iterator[tuple[Client, Client]]:
    """Provide two clients of Envoy."""
    with closing(shards[0].proxied.connect()) as first, closing(shards[0].proxied.connect()) as second:
        yield first, second
        assert second("flushall") == OK


@pytest.mark.e2e
@pytest.mark.parametrize("index", ["1", "99", "x"])
def test_a_select_affects_no_other_client(shards, clients, index) -> None:
    writer, other = clients
    assert "limited to database 0" in str(other("select", index))
    for shard in shards:
        assert writer("set", shard.direct.tag, "kept") == OK
        with closing(shard.direct.connect()) as direct:
            assert direct("get", shard.direct.tag) == b"kept"
    assert other("select 0") == OK


@pytest.mark.e2e
def test_a_transaction_that_follows_another_is_not_applied_in_pieces(clients) -> None:
    client, other = clients
    replies = client.replies("multi", f"incr {LOW}a", "exec", "multi", f"incr {LOW}b", "exec")
    assert (replies[2], replies[5]) == ([1], "EXECABORT")
    assert other(f"mget {LOW}a {LOW}b") == [b"1", None]
    assert client.replies("multi", f"incr {LOW}b", "exec")[2] == [1]


@pytest.mark.e2e
def test_a_transaction_on_two_shards_does_nothing(clients) -> None:
    client, other = clients
    assert isinstance(client.replies("multi", f"incr {LOW}", f"incr {HIGH}", "exec")[3], str)
    assert other.replies(f"get {LOW}", f"get {HIGH}") == [None, None]


@pytest.mark.e2e
@pytest.mark.parametrize("name", ["mget", "mset", "del", "unlink", "touch", "exists"])
def test_no_command_is_split_by_key(clients, name) -> None:
    assert clients[0].replies((name, LOW, LOW, HIGH, HIGH)) == ["CROSSSLOT"]


@pytest.mark.e2e
@pytest.mark.parametrize("flush", ["flushdb", "flushall"])
def test_commands_that_cover_all_shards(clients, flush) -> None:
    client, other = clients
    assert client("script flush") == OK
    sha = client("script", "load", SCRIPT)
    for tag in LOW, HIGH:
        assert other.replies(f"set {tag} v", ("evalsha", sha, 1, tag)) == [OK, b"v"]
    assert sorted(client("keys *")) == sorted([LOW.encode(), HIGH.encode()])
    assert client(flush) == OK
    assert other.replies(f"get {LOW}", f"get {HIGH}") == [None, None]


@pytest.mark.long
def test_a_value_that_is_too_large_fails_only_its_own_command(clients) -> None:
    client, other = clients
    count = 0
    with ThreadPoolExecutor() as pool:
        for words in ("set", LOW, bytes(80 << 20)), ("select", bytes(80 << 20)):
            refused = pool.submit(client, *words)
            while not refused.done():
                count += 1
                assert other.replies(f"incr {LOW}n", f"incr {HIGH}n") == [count, count]
            assert isinstance(refused.result(), Exception)


@pytest.mark.long
def test_after_a_lost_connection_the_rest_of_a_transaction_runs_alone(shards, clients) -> None:
    """The guide warns of this, and can stop once Envoy fails these commands."""
    client, other = clients
    assert client.replies("multi", f"incr {LOW}a") == [OK, b"QUEUED"]
    with closing(shards[0].direct.connect()) as direct:
        (client_id,) = re.findall(rb"^id=(\d+) .* multi=1 ", direct("client list"), re.MULTILINE)
        assert direct("client", "kill", "id", client_id) == 1
    eventually(lambda: client(f"incr {LOW}b") == 1)
    assert "without MULTI" in str(client("exec"))
    assert other(f"get {LOW}a") is None
