"""Random commands on sorted sets."""

from tests.core.redis.differential import Parsed, kind_only, unordered_pairs

SCORES = ["inf", "-inf", "+inf", "1.5", "-2.25", "0.1", "1e17", "3e-310", "0x10", "-0", "1e308"]
INVALID = ["", "x", "nan", " 1", "1 ", "1e999", "(", "[", "-", "+", "+x", "1.5", -1, 0, 2**63 - 1, -(2**63), 2**63]
OPTIONS = [
    "withscores", "limit", "rev", "byscore", "bylex", "nx", "ch", "count", "weights", "aggregate", "min", "novalues",
]  # fmt: skip


class Commands:
    """Generates commands on about `size` members. The scores of `lex` stay equal, which ranges of members require."""

    def __init__(self, size, long_members):
        self.size, self.long_members = size, long_members
        self.groups = [self.add] * 4 + [self.single, self.ranges, self.lex, self.pop, self.algebra, self.other_type]

    def __call__(self, rng):
        self.rng = rng
        command = rng.choice(self.groups)()
        if command[0].startswith(("z", "b")) and command[:2] != ["zadd", "lex"] and rng.random() < 0.15:
            self.damage(command)
        return command

    def damage(self, command):
        at = self.rng.randrange(2, len(command) + 1)        # not the destination, which must not be the empty key
        word = self.rng.choice(INVALID + OPTIONS)
        if command[0] == "zscan":                           # cursors and page sizes differ
            at = max(at, 5)
        elif command[0].startswith("b") and word in (2**63 - 1, 2**63, "1e999"):        # the timeout overflows in Redis
            return
        command[at : at + self.rng.randrange(2)] = self.maybe(word, chance=0.8)

    def maybe(self, *arguments, chance=0.4):
        return list(arguments) if self.rng.random() < chance else []

    def key(self):
        return self.rng.choice(["a", "b", "c"] * 6 + ["set", "set", "string", "missing"])

    def member(self):
        number = self.rng.randrange(self.size)
        padding = b"p" * (number % 4 * 700) if self.long_members else b""
        return [b"", b"\0", b"\xff", b"m"][number] if number < 4 else b"m%b%d" % (padding, number)

    def score(self):
        return self.rng.choice(SCORES) if self.rng.random() < 0.15 else self.index()

    def index(self):
        return self.rng.randint(-self.size // 2, self.size // 2)

    def score_bound(self):
        return f"{self.rng.choice(['', '('])}{self.score()}"

    def member_bound(self):
        return self.rng.choice([b"-", b"+", *[bracket + self.member() for bracket in (b"(", b"[") * 2]])

    def limit(self):
        return self.maybe("limit", self.rng.randint(-1, 4), self.rng.choice([-2, -1, 0, 1, 3, 40, 2**63 - 1]))

    def add(self):
        rng = self.rng
        key = rng.choice(["a", "b", "c", "string"] if rng.random() < 0.1 else ["a", "b", "c"])
        options = rng.sample(["nx", "XX", "gt", "lt", "ch", "incr"], rng.choice([0, 0, 1, 2]))
        count = rng.choice([1, 1, 2, self.size // 3])
        return ["zadd", key, *options, *[word for _ in range(count) for word in (self.score(), self.member())]]

    def single(self):
        key = self.key()
        return self.rng.choice([
            ["zincrby", self.rng.choice(["a", "string"]), self.score(), self.member()],
            ["zrem", key, self.member(), self.member()],
            ["zcard", key],
            ["zscore", key, self.member()],
            ["zmscore", key, self.member(), self.member()],
            ["zrank", key, self.member(), *self.maybe("withscore")],
            ["zrevrank", key, self.member(), *self.maybe("WITHSCORE")],
            ["zrandmember", key, *self.maybe(self.index(), *self.maybe("withscores"), chance=0.8)],
            ["zscan", key, 0, "count", 10_000, *self.maybe("match", "*1*")],
        ])  # fmt: skip

    def ranges(self):
        ranks = [self.key(), self.index(), self.index()]
        scores = [self.key(), self.score_bound(), self.score_bound()]
        return self.rng.choice([
            ["zrange", *ranks, *self.maybe("rev"), *self.maybe("withscores")],
            ["zrange", *ranks, *self.limit()],
            ["zrevrange", *ranks, *self.maybe("withscores")],
            ["zrange", *scores, "byscore", *self.maybe("rev"), *self.limit(), *self.maybe("withscores")],
            ["zrangebyscore", *scores, *self.maybe("withscores"), *self.limit()],
            ["zrevrangebyscore", *scores, *self.limit(), *self.maybe("withscores")],
            ["zcount", *scores],
            ["zrangestore", "c", *ranks, *self.maybe("rev")],
            ["zrangestore", "string", *scores, "byscore", *self.maybe("rev"), *self.limit()],
            ["zremrangebyrank", *ranks],
            ["zremrangebyscore", *scores],
        ])  # fmt: skip

    def lex(self):
        bounds = [self.rng.choice(["lex"] * 9 + ["set", "missing"]), self.member_bound(), self.member_bound()]
        return self.rng.choice([
            *[["zadd", "lex", *[word for _ in range(self.size // 3) for word in (7, self.member())]]] * 2,
            ["zrange", *bounds, "bylex", *self.maybe("rev"), *self.limit()],
            ["zrangebylex", *bounds, *self.limit()],
            ["zrevrangebylex", *bounds, *self.limit()],
            ["zlexcount", *bounds],
            ["zremrangebylex", *bounds],
            ["zrangestore", "c", *bounds, "bylex", *self.maybe("rev"), *self.limit()],
        ])  # fmt: skip

    def pop(self):
        end, count = self.rng.choice(["min", "max"]), self.rng.choice([0, 1, 2, self.size // 4])
        keys = [*self.maybe("missing"), self.key(), *self.maybe(self.key())]
        return self.rng.choice([
            [f"zpop{end}", self.key(), *self.maybe(count)],
            [f"bzpop{end}", *keys, "0.01"],
            ["zmpop", len(keys), *keys, end, *self.maybe("count", count)],
            ["bzmpop", "0.01", len(keys), *keys, end, *self.maybe("count", count)],
        ])  # fmt: skip

    def algebra(self):
        rng = self.rng
        keys = [self.key() for _ in range(rng.randint(1, 3))]
        name = rng.choice(["zunion", "zinter", "zdiff"])
        options = self.maybe("weights", *[rng.choice([0, 2, -1, "0.1", "inf"]) for _ in keys])
        options += self.maybe("aggregate", rng.choice(["sum", "min", "MAX"]))
        inputs = [len(keys), *keys, *(options if name != "zdiff" else [])]
        return rng.choice([
            *[[name, *inputs, *self.maybe("withscores", chance=0.8)]] * 2,
            [f"{name}store", rng.choice(["c", "c", "string"]), *inputs],
            ["zintercard", len(keys), *keys, *self.maybe("limit", rng.randrange(4))],
        ])  # fmt: skip

    def other_type(self):
        return self.rng.choice([
            ["set", "string", "text"],
            ["sadd", "set", *[self.member() for _ in range(self.size // 8)]],
            ["expire", self.key(), 10_000],
        ])  # fmt: skip


def unsigned_zero(reply):
    """Ignore the sign of a zero, which Redis keeps only in large sorted sets."""
    if isinstance(reply.value, list):
        return Parsed(reply.kind, [unsigned_zero(element) for element in reply.value])
    return Parsed(reply.kind, b"0") if reply.value == b"-0" else reply


def scanned(reply):
    """Ignore a scan's order, and its format of scores, which depends on the encoding in Redis."""
    return {member.value: float(score.value) for member, score in unordered_pairs(reply.value[1]).value}


def shape(reply):
    return (reply.kind, [shape(each) for each in reply.value]) if isinstance(reply.value, list) else kind_only(reply)


WITH_SCORES = """
    zadd zincrby zscore zmscore zrange zrevrange zrangebyscore zrevrangebyscore zpopmin zpopmax bzpopmin bzpopmax zmpop
    bzmpop zunion zinter zdiff zrank zrevrank
"""
NORMALISE = dict.fromkeys(WITH_SCORES.split(), unsigned_zero) | {"zscan": scanned, "zrandmember": shape}
