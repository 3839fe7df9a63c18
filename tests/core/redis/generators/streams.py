"""Random commands on streams."""

import itertools

from tests.core.redis.differential import Parsed, kind_only

HIGHEST = 2**64 - 1
ODD_IDS = [
    "-", "+", "$", ">", "0", "0-0", "0-*", "(0-0", "(", "(-", "", "x", "1-", "-1", "1--1", "1-2-3", "+3-01", " 4",
    "1-1-*", "-*", f"{HIGHEST + 1}", f"({HIGHEST}-{HIGHEST}", "0" * 128,
]  # fmt: skip
ODD_WORDS = ["count", "limit", "maxlen", "~", "-1", "x", "0", "noack", "streams", "full", "idle", "entriesread"]
UNSTABLE_FIELDS = {b"radix-tree-keys", b"radix-tree-nodes", b"idle", b"seen-time"}
ACTIVE_TIMES = {b"inactive", b"active-time"}


def without_times(reply: Parsed):
    """Drop what depends on the clock or on Redis' nodes from a reply of XINFO or XPENDING."""
    if not isinstance(reply.value, list):
        return reply
    elements = [without_times(element) for element in reply.value]
    for index, element in enumerate(reply.value[:-1]):
        if element.kind == b"$" and element.value in UNSTABLE_FIELDS:
            elements[index + 1] = None
        elif element.kind == b"$" and element.value in ACTIVE_TIMES:
            elements[index + 1] = reply.value[index + 1].value == b"-1"
    if b"".join(element.kind for element in reply.value) in (b"$$::", b"$::"):      # a pending entry
        elements[-2] = None
    return reply.kind, elements


NORMALISE = {"xinfo": without_times, "xpending": without_times, "xinfo help": kind_only, "xgroup help": kind_only}


class Commands:
    """Generates stream commands. IDs grow slowly, so that most of them are near existing entries."""

    def __init__(self, rng, *, large):
        self.rng, self.large, self.ms = rng, large, 1
        self.kinds = [self.add] * 5 + [self.read_group] * 3 + [self.group] * 3 + [self.claim, self.info] * 2
        self.kinds += [self.shrink, self.range, self.read, self.set_id, self.ack, self.pending, self.auto_claim]

    def __call__(self, _rng):
        rng = self.rng
        if rng.random() < (0.002 if self.large else 0.01):
            return rng.choice([["del", self.key()], ["set", "text", "v"], ["copy", "a", "b", "replace"]])
        command = rng.choice(self.kinds)()
        if rng.random() < 0.08:
            at = rng.randrange(1, len(command) + 1)
            command[at : at + rng.randrange(2)] = self.maybe(rng.choice(ODD_WORDS))
        return command if len(command) > 1 else [*command, "a"]

    def maybe(self, *arguments):
        return list(arguments) if self.rng.random() < 0.5 else []

    def key(self):
        return self.rng.choices(["a", "b", "text", "missing"], [20, 6, 1, 1])[0]

    def name(self):
        return self.rng.choices(["p", "pq", "", "n" * 3000], [12, 4, 1, 1])[0]

    def id(self):
        rng = self.rng
        if rng.random() < 0.05:
            return rng.choice(ODD_IDS)
        ms = max(0, self.ms + 1 - int(rng.expovariate(0.02 if self.large else 0.15)))
        return rng.choice([ms, f"{ms}-0", f"{ms}-1"])

    def ids(self):
        return [self.id() for _ in range(self.rng.randint(1, 6))]

    def interval(self):
        return [self.rng.choice([extreme, extreme, self.id(), f"({self.id()}"]) for extreme in "-+"]

    def count(self):
        return self.rng.choice([-1, 0, 1, 2, 3, 5, 70])

    def idle(self):
        return self.rng.choice([0, 0, 0, -5, 10**8])

    def threshold(self):
        if self.large:
            return ["maxlen", self.rng.randrange(150, 400)]
        limit = self.rng.choice([["maxlen", *self.maybe("="), self.rng.randrange(-1, 30)], ["minid", self.id()]])
        return limit + (["limit", self.count()] if self.rng.random() < 0.1 else [])

    def add(self):
        rng = self.rng
        self.ms += rng.randrange(2)
        options = self.threshold() if rng.random() < 0.1 else ["NOMKSTREAM"] * (rng.random() < 0.1)
        lengths = rng.choices([0, 3, 127, 128, 20_000], [2, 30, 2, 2, self.large], k=rng.choice([2, 2, 4]))
        entry_id = rng.choice([f"{self.ms}-*"] * 6 + [self.id()])
        return ["xadd", rng.choice("aaab"), *options, entry_id, *(b"v" * length for length in lengths)]

    def shrink(self):
        return self.rng.choice([["xtrim", self.key(), *self.threshold()], ["xdel", self.key(), *self.ids()]])

    def range(self):
        start, end = self.interval()
        forms = [["xrange", self.key(), start, end], ["xrevrange", self.key(), end, start]]
        return self.rng.choice([["xlen", self.key()], *(form + self.maybe("COUNT", self.count()) for form in forms)])

    def streams(self, usual_id):
        keys = [self.key() for _ in range(self.rng.choice([1, 1, 2, 3]))]
        options = self.maybe("count", self.count()) + self.maybe("block", self.rng.choice([0, 0, 50, 50, -1, "0.5"]))
        return [*options, "STREAMS", *keys, *(self.rng.choice([usual_id, usual_id, self.id()]) for _ in keys)]

    def read(self):
        return ["xread", *self.streams(self.rng.choice("$+"))]

    def read_group(self):
        no_ack = ["noack"] * (self.rng.random() < 0.2)
        return ["xreadgroup", "group", self.name(), self.name(), *no_ack, *self.streams(">")]

    def set_id(self):
        added = self.maybe("entriesadded", self.rng.randrange(-1, 500))
        return ["xsetid", self.key(), self.id(), *added, *self.maybe("maxdeletedid", self.id())]

    def group(self):
        rng, target = self.rng, [self.key(), self.name()]
        position = [rng.choice(["$", 0, self.id()]), *self.maybe("entriesread", rng.randrange(-2, 20))]
        forms = [
            ["CREATE", *target, *position, *self.maybe("mkstream")], ["setid", *target, *position],
            ["createconsumer", *target, self.name()], ["delconsumer", *target, self.name()], ["destroy", *target],
            ["help"],
        ]  # fmt: skip
        return ["xgroup", *rng.choices(forms, [10, 4, 4, 3, 1, 1])[0]]

    def ack(self):
        return ["xack", self.key(), self.name(), *self.ids()]

    def pending(self):
        details = [*self.maybe("idle", self.idle()), *self.interval(), self.count(), *self.maybe(self.name())]
        return ["xpending", self.key(), self.name(), *self.rng.choice([[], details, details])]

    def claim(self):
        rng = self.rng
        options = [
            ["force"], ["justid"], ["idle", rng.choice([-1, 10**9, 10**15])], ["time", rng.choice([-2, 5, 10**15])],
            ["retrycount", self.count()], ["lastid", self.id()],
        ]  # fmt: skip
        chosen = itertools.chain(*rng.sample(options, rng.randrange(4)))
        return ["xclaim", self.key(), self.name(), self.name(), self.idle(), *self.ids(), *chosen]

    def auto_claim(self):
        options = self.maybe("count", self.count()) + self.maybe("justid")
        return ["xautoclaim", self.key(), self.name(), self.name(), self.idle(), self.interval()[0], *options]

    def info(self):
        key = self.key()
        full = ["stream", key, "FULL", *self.maybe("count", self.count())]
        forms = [["stream", key], full, ["groups", key], ["consumers", key, self.name()], ["help"]]
        return ["xinfo", *self.rng.choices(forms, [3, 5, 8, 3, 1])[0]]
