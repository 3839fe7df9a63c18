"""Streams and their consumer groups."""

import random
from contextlib import closing

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv.service.access.principal import Caller
from tests.api.redis.real_redis import REDIS_8, RealRedis
from tests.core.redis.differential import DATABASES, Comparison, installed, parse
from tests.core.redis.generators.streams import HIGHEST, NORMALISE, Commands
from tests.core.redis.local import LocalEngine, words
from tests.seeds import seeds

POLICIES = ["keepref", "DELREF", "acked", "ACKED"]


def plain(reply):
    """Return a reply as nested lists of bytes."""
    value = (parse(reply) if isinstance(reply, bytes) else reply).value
    return [plain(element) for element in value] if isinstance(value, list) else value


@installed
@pytest.mark.parametrize("seed", seeds(4))
def test_commands_match_redis(compare, seed):
    compare(Commands(random.Random(seed), large=seed % 2), seed, count=1500, normalise=NORMALISE, events=True)


class Deletions(Commands):
    """Generates the deletions of Redis 8.2, and the commands that prepare them and show their effects."""

    def __init__(self, rng):
        super().__init__(rng, large=False)
        self.kinds = [self.add, self.delete, self.read_group] * 4 + [self.group, self.shrink, self.ack, self.info] * 2

    def threshold(self):
        return [*self.maybe(self.rng.choice(POLICIES)), *super().threshold(), *["acked"] * (self.rng.random() < 0.2)]

    def delete(self):
        rng, ids = self.rng, self.ids()
        options = [self.maybe(rng.choice(POLICIES)), ["ids", len(ids), *ids]]
        rng.shuffle(options)
        return [*rng.choice([["xdelex", self.key()], ["xackdel", self.key(), self.name()]]), *options[0], *options[1]]

    def group(self):
        forms = [["create", self.key(), self.name(), "$"], ["destroy", self.key(), self.name()]]
        return ["xgroup", *self.rng.choices(forms, [4, 1])[0]]

    def info(self):
        key = self.key()
        return self.rng.choice([["xinfo", "groups", key], ["xpending", key, self.name()], ["xrange", key, "-", "+"]])


@pytest.mark.long
@pytest.mark.needs(REDIS_8)
@pytest.mark.parametrize("seed", seeds(8))
def test_deletions_match_redis_8(tmp_path_factory, seed):
    # ACKED stops at the end of a node in Redis, so each stream gets only one.
    one_node = ["--stream-node-max-entries", "0", "--stream-node-max-bytes", "0"]
    with closing(RealRedis(tmp_path_factory.mktemp("redis"), DATABASES, one_node, REDIS_8)) as redis:
        comparison = Comparison(redis, seed, NORMALISE)
        comparison.compare_events()
        comparison.run(Deletions(random.Random(seed)), 1500)
        comparison.finish()


@installed
def test_approximate_trimming_and_the_highest_ids_match_redis(real_redis):
    comparison = Comparison(real_redis, 0, NORMALISE)
    comparison.transaction([words([f"xadd s maxlen ~ 755 {ms} f v"]) for ms in range(1, 1051)])
    for command in [
        "xlen s", "xtrim s maxlen ~ 0 limit 99", "xtrim s maxlen ~ 0 limit 250", "xtrim s minid ~ 500",
        "xtrim s minid ~ 501 limit 0", "xtrim s maxlen 505", "xtrim s maxlen ~ 460", "xtrim s maxlen ~ 444",
        "xtrim s maxlen ~ 51", "xtrim s maxlen ~ 1", "xtrim s maxlen ~ 0",
        f"xadd s {HIGHEST - 1}-{HIGHEST} f v", "xadd s * f v", "xadd s * f v",
        f"xadd s {HIGHEST}-{HIGHEST} f v", "xadd s * f v", f"xread streams s {HIGHEST}-{HIGHEST}",
        "xgroup create s g 0", "xreadgroup group g c streams s >", "xpending s g - + 9 c", "xgroup destroy s g",
    ]:  # fmt: skip
        comparison.command(words([command]))
    comparison.finish()


@pytest.fixture
def local():
    return LocalEngine()


def blocked(local, command):
    request = local.submit([words([command])])
    local.run()
    assert request.job.is_blocked
    return request


def test_generated_ids_increase_when_the_clock_goes_back(local):
    ids = []
    for local.now_ms in (2000, 2000, 1000, 3000):
        ids.append(plain(local("xadd s * f v")))
    assert ids == [b"2000-0", b"2000-1", b"2000-2", b"3000-0"]


def test_every_blocked_reader_gets_the_entries_added_after_it_blocked(local):
    local("xadd s 1 f old")
    readers = [blocked(local, "xread block 0 streams other s $ $") for _ in range(2)]
    later = blocked(local, "xread block 0 streams s 5")
    local.multi("xadd s 2 f new", "xadd s 3 f newer")
    expected = [[b"s", [[b"2-0", [b"f", b"new"]], [b"3-0", [b"f", b"newer"]]]]]
    assert [plain(reader.reply) for reader in readers] == [expected, expected]
    assert later.job.is_blocked


def test_blocked_consumers_get_one_entry_each_in_arrival_order(local):
    local("xgroup create s g $ mkstream")
    readers = [blocked(local, f"xreadgroup group g {name} count 1 block 0 streams s >") for name in "cba"]
    local.multi("xadd s 1 f v", "xadd s 2 f v")
    assert [plain(reader.reply)[0][1][0][0] for reader in readers[:2]] == [b"1-0", b"2-0"]
    assert readers[2].job.is_blocked
    assert [entry[:2] for entry in plain(local("xpending s g - + 9"))] == [[b"1-0", b"c"], [b"2-0", b"b"]]


def test_a_poll_creates_its_consumer_and_records_it_ten_times_a_second(local):
    def times():
        return plain(local("xinfo consumers s g"))[0][5::2]

    local("xgroup create s g $ mkstream")
    blocked(local, "xreadgroup group g c block 0 streams s >")
    local.now_ms += 500
    assert times() == [b"500", b"-1"]
    local("xadd s 1 f v")
    unchanged = local.table.state_hash
    local.now_ms += 99
    local.multi("xreadgroup group g c streams s >", "xautoclaim s g c 1000 0", "xclaim s g c 1000 1")
    assert local.table.state_hash == unchanged
    local.now_ms += 1
    local("xreadgroup group g c streams s >")
    assert times() == [b"0", b"100"]


@pytest.mark.parametrize("name", ["waiting", "new"])
def test_a_poll_does_not_retry_the_blocked_consumers(local, name):
    local("xgroup create s g $ mkstream")
    blocked(local, "xread block 0 streams s $")
    blocked(local, "xreadgroup group g waiting block 0 streams s >")
    local.now_ms += 500
    before = local.engine.activity.hits     # a retry of XREAD counts as one
    blocked(local, f"xreadgroup group g {name} block 0 streams s >")
    assert local.engine.activity.hits == before
    local("xadd s 1 f v")
    assert local.engine.activity.hits > before


def test_a_read_in_a_script_does_not_block(local):
    assert local("eval", "return redis.call('xread', 'block', 0, 'streams', 's', '$')", 0) == b"$-1\r\n"


@pytest.mark.parametrize(
    ("command", "reply", "entries", "pending_in_g", "pending_in_h"),
    [
        ("xdelex s ids 2 1 9", "1 -1", "2345", "13", "1"),
        ("xdelex s delref ids 1 1", "1", "2345", "3", ""),
        ("xdelex s acked ids 3 1 2 5", "2 1 2", "1345", "13", "1"),
        ("xackdel s g keepref ids 2 1 2", "1 -1", "2345", "3", "1"),
        ("xackdel s g delref ids 1 1", "1", "2345", "3", ""),
        ("xackdel s g acked ids 2 1 3", "2 1", "1245", "", "1"),
        ("xackdel s missing ids 1 1", "-1", "12345", "13", "1"),
        ("xtrim s maxlen 3 keepref", "2", "345", "13", "1"),
        ("xtrim s maxlen ~ 3 delref", "2", "345", "3", ""),
        ("xtrim s maxlen 0 acked", "2", "135", "13", "1"),
        ("xtrim s maxlen ~ 0 limit 1 acked", "1", "1345", "13", "1"),
        ("xadd s acked minid 4 6 f v", "6-0", "13456", "13", "1"),
    ],
)
def test_deletion_policies(local, *, command, reply, entries, pending_in_g, pending_in_h):
    local.multi(*(f"xadd s {ms} f v" for ms in range(1, 6)), "xgroup create s g 0", "xgroup create s h 0")
    local.multi("xreadgroup group g c streams s >", "xreadgroup group h c count 4 streams s >")
    local.multi("xack s g 2 4 5", "xack s h 2 3 4")
    assert plain(local(command)) in (reply.encode(), reply.encode().split())
    lists = local.multi("xrange s - +", "xpending s g - + 9", "xpending s h - + 9 c")
    assert ["".join(chr(row[0][0]) for row in plain(each)) for each in lists] == [entries, pending_in_g, pending_in_h]


def test_trimming_keeps_the_pending_entries_of_a_long_stream(local):
    local.multi(*(f"xadd s {ms} f v" for ms in range(1, 2001)), "xgroup create s g 0")
    local("xreadgroup group g c streams s >")
    local("xack", "s", "g", *(ms for ms in range(1, 2001) if ms % 700))
    assert local("xtrim s maxlen 3 acked") == b":1997\r\n"
    assert [entry[0] for entry in plain(local("xrange s - +"))] == [b"700-0", b"1400-0", b"2000-0"]


def test_idle_time_starts_at_the_last_delivery(local):
    local.multi("xadd s 1 f v", "xgroup create s g 0", "xreadgroup group g c streams s >")
    local.now_ms += 100
    assert plain(local("xinfo consumers s g")) == [words(["name c pending 1 idle 100 inactive 100"])]
    assert plain(local("xclaim s g d 101 1 justid")) == []
    assert plain(local("xclaim s g d 100 1 idle 30 justid")) == [b"1-0"]
    assert plain(local("xpending s g idle 30 - + 1")) == [[b"1-0", b"d", b"30", b"1"]]
    local("xreadgroup group g d streams s 0")
    assert plain(local("xpending s g - + 1")) == [[b"1-0", b"d", b"0", b"2"]]


def test_a_read_that_exceeds_the_reply_limit_delivers_nothing():
    local = LocalEngine(entry_bytes=1 << 20)
    local("xgroup create s g $ mkstream")
    for _ in range(3):
        local("xadd", "s", "*", "f", bytes(400_000))
    assert local("xreadgroup group g c streams s >").startswith(b"-ERR request too large: its writes and results")
    assert plain(local("xinfo consumers s g")) == []
    assert len(plain(local("xreadgroup group g c count 2 streams s >"))[0][1]) == 2


def test_fields_and_names_are_limited_like_values():
    local = LocalEngine(value_limit_bytes=100)
    local("xgroup create s g $ mkstream")
    for command in ("xadd s * f {}", "xadd s * {} v", "xgroup create s {} 0", "xgroup createconsumer s g {}"):
        assert local(command.format("x" * 101)).startswith(b"-ERR value too large")


@pytest.mark.parametrize(
    ("command", "allowed_keys"),
    [
        ("xadd {} * f v", "bw"), ("xack {} g 1", "bw"), ("xgroup create {} h 0", "bw"), ("xread streams {} 0", "br"),
        ("xinfo stream {}", "br"), ("xreadgroup group g c block 0 streams {} >", "b"), ("xclaim {} g c 0 1 force", "b"),
        ("xdelex {} ids 1 1", "bw"), ("xackdel {} g ids 1 1", "bw"),
    ],
)  # fmt: skip
def test_permissions(local, command, allowed_keys):
    grants = Grants("user")
    grants.replace([(b"b", b"c"), (b"r", b"s")], [(b"b", b"c"), (b"w", b"x")])      # both, read only and write only
    for key in "brw":
        local.multi(f"xadd {key} 1 f v", f"xgroup create {key} g $")
        request = local.submit([words([command.format(key)])], caller=Caller("user", grants))
        local.run()
        assert (request.status != Status.PERMISSION_DENIED) == (key in allowed_keys), key


def test_trimming_and_destroying_groups_frees_their_pages(local):
    local.multi(*(f"xadd s {ms} f v" for ms in range(1, 1001)))
    local.multi("xgroup create s g 0", "xreadgroup group g c count 500 streams s >", "xreadgroup group g d streams s >")
    assert local.private_records > 10
    replies = local.multi("xgroup delconsumer s g c", "xgroup destroy s g", "xtrim s maxlen 0")
    assert replies == [b":500\r\n", b":1\r\n", b":1000\r\n"]
    assert local.private_records == 1       # the last collection ID


def test_commands_rebuild_a_stream_whose_pending_entries_were_deleted(local):
    local.multi(*(f"xadd s {ms} f v" for ms in range(1, 5)), "xgroup create s g 0", "xgroup createconsumer s g idle")
    local.multi("xreadgroup group g c count 3 streams s >", "xtrim s maxlen 3", "xdel s 3", "xclaim s g c 0 2 time 7")
    local.multi(
        "xadd t 1 - -", "xadd t 2 f v", "xadd t 3 - -", "xadd t 4 f v", "xgroup create t g 3 entriesread 3",
        "xgroup createconsumer t g idle", f"xclaim t g c 0 1 3 time {local.now_ms} retrycount 1 force justid",
        "xclaim t g c 0 2 time 7 retrycount 2 force justid", "xtrim t minid 2", "xdel t 3",
        "xsetid t 4 entriesadded 4 maxdeletedid 3",
    )  # fmt: skip
    assert local("xinfo stream t full") == local("xinfo stream s full")
