"""The conditional writes of Redis 8 and Valkey 9: SET IFEQ, DELEX, DELIFEQ, MSETEX and HSETEX NX."""

from contextlib import closing

import pytest
from xxhash import xxh3_64_hexdigest

from tests.api.redis.real_redis import NEWER_SERVERS, REDIS_8, RealRedis
from tests.core.redis.differential import DATABASES, Comparison, parse, unordered_pairs
from tests.core.redis.key_commands import TIMES, moment, other_type
from tests.core.redis.local import LaggingEngine, LocalEngine

VALUES = ["", "v", "12", "get", "long" * 500]
DIGEST_OF_V = "f7042be43fb80714"


@pytest.mark.parametrize(
    "steps",
    [
        "set k w ifeq x → nil; set k w ifeq v keepttl → OK; ttl k → 100; set k x ifeq w get ex 5 → w; ttl k → 5",
        "set new w ifeq v → nil; set new w ifne v → OK; set k w ifne v → nil; set k w nx ifeq v → ERR syntax error",
        f"digest k → {DIGEST_OF_V}; set k w ifdne {DIGEST_OF_V} → nil; set k w ifdeq {DIGEST_OF_V.upper()} → OK",
        "set k w get ifdeq short → ERR must be exactly 16 hexadecimal characters; get k → v",
        "delex k ifeq x → 0; delex k ifne v → 0; delex k ifeq v → 1; delex k ifne v → 0; delex h → 1",
        "delifeq k x → 0; delifeq k v → 1; exists k → 0",
        "msetex 2 new 1 k 2 nx → 0; msetex 2 k 2 new 1 xx → 0; get k → v; msetex 2 new 1 k 2 ex 7 → 1; ttl new → 7",
        "msetex 2 k 1 new 2 keepttl → 1; ttl k → 100; ttl new → -1; msetex 1 k 3 → 1; ttl k → -1",
        "hsetex h nx fields 1 a 1 → 0; hsetex new xx fields 1 a 1 → 0; hsetex h xx fnx fields 1 a 1 → 1; hlen h → 2",
    ],
    ids=lambda steps: steps.partition(" →")[0],
)
def test_a_write_happens_only_if_its_condition_holds(steps):
    redis = LocalEngine()
    redis.multi("set k v ex 100", "hset h f v")
    for command, expected in (step.split(" → ") for step in steps.split("; ")):
        assert (parse(redis(command)).value or b"nil").decode() == expected, command


def test_a_comparison_sees_expiry_and_the_entries_in_flight():
    redis = LaggingEngine()
    redis.propose("set lock mine px 10")
    redis.propose("hsetex h px 10 fields 1 f v")
    redis.now_ms += 10
    commands = ["set lock mine ifeq mine px 10", "set lock yours nx", "delifeq lock mine", "delex lock ifeq yours"]
    requests = [redis.propose(command) for command in ["hsetex h nx fields 1 g v", *commands]]
    redis.drain()
    assert [parse(request.reply).value for request in requests] == [b"1", None, b"OK", b"0", b"1"]


def common_command(rng, comparison):
    key, value = rng.choice("abc"), rng.choice(VALUES)
    expiry = rng.choice([[], ["keepttl"], ["EX", moment(rng, in_ms=False, absolute=False)], ["pxat", 4 * 10**12]])
    pairs = [word for name in rng.choices("abc", k=rng.randint(1, 3)) for word in (name, rng.choice(VALUES))]
    return rng.choice([
        *[["set", key, value, *rng.choice([[], [], [], ["nx"], ["xx"]]), *comparison, *expiry]] * 3,
        ["set", key, value, "get", "ifeq", rng.choice(VALUES)],
        ["msetex", len(pairs) // 2, *pairs, *rng.choice([[], ["nx"], ["XX"], ["nx", "xx"], ["get"]]), *expiry],
        ["set", key, value], [rng.choice(["get", "ttl", "del"]), key], other_type(rng, key),
    ])  # fmt: skip


def redis_command(rng):
    key, value = rng.choice("abc"), rng.choice(VALUES)
    digest = xxh3_64_hexdigest(value.encode())
    comparison = rng.choice([
        [rng.choice(["ifeq", "IFNE"]), value], [rng.choice(["ifdeq", "ifdne"]), rng.choice([digest, digest.upper()])],
        rng.choice([[], ["ifeq"], ["odd", 1], ["ifdeq", 1], ["ifeq", 1, "ifne", 2], ["ifne", value, "xx"]]),
    ])  # fmt: skip
    return rng.choice([
        *[common_command(rng, comparison)] * 6, ["delex", key, *comparison], ["digest", key],
        ["msetex", rng.choice([0, -1, "x", 1, 2, 2**31 - 1, 2**31]), *rng.choices("abc", k=rng.randrange(6))],
    ])  # fmt: skip


def valkey_command(rng):
    key, value = rng.choice("abc"), rng.choice(VALUES)
    conditions = [*rng.choice([["nx"], ["XX"], ["nx", "xx"]]), *rng.choice([[], ["fnx"], ["fxx"]])]
    return rng.choice([
        common_command(rng, ["ifeq", value]), ["delifeq", key, value],
        ["hsetex", key, *conditions, "fields", 1, rng.choice("fg"), value],
    ])  # fmt: skip


@pytest.mark.parametrize("program", NEWER_SERVERS)
@pytest.mark.parametrize("seed", range(3))
def test_replies_and_events_are_those_of_the_newer_servers(tmp_path_factory, program, seed):
    generate = redis_command if program == REDIS_8 else valkey_command

    def with_same_events(rng):
        """For MSETEX, Redis sends `expire` before `set`. A node has the order of SET, as Valkey does."""
        command = generate(rng)
        differs = program == REDIS_8 and command[0] == "msetex" and {"EX", "pxat"} & set(command)
        return ["get", "a"] if differs else command

    with closing(RealRedis(tmp_path_factory.mktemp("redis"), DATABASES, program=program)) as real:
        comparison = Comparison(real, seed, TIMES | {"hgetall": unordered_pairs})
        comparison.run(generate, 2000)
        comparison.compare_events()
        comparison.run(with_same_events, 1000)
        comparison.finish()
