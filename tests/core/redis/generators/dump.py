"""Random DUMP and RESTORE commands."""

from tests.core.redis.differential import kind_only, parse, unordered, unordered_pairs
from tests.core.redis.key_commands import KEYS, TIMES, expiry_command, moment, other_type
from tests.core.redis.local import words
from tests.core.redis.payloads import SMALL_VALUES, payload


def caller_of(server):
    """Return a function that executes a command, which must succeed, and returns its reply as Python values."""

    def convert(reply):
        assert reply.kind != b"-", reply
        if isinstance(reply.value, list):
            return [convert(element) for element in reply.value]
        return int(reply.value) if reply.kind == b":" else reply.value

    return lambda *arguments: convert(parse(server(*words(arguments))))


def small_payloads(server):
    call = caller_of(server)
    for command in SMALL_VALUES:
        call(command)
    payloads = [call("dump", key) for key in sorted(call("keys *"))]
    call("flushall")
    return payloads


def make_generator(comparison):
    """Return a generator whose RESTORE has payloads of both servers."""
    valid = small_payloads(comparison.redis) + small_payloads(comparison.local)
    invalid = [b"", b"short", valid[0][:-1] + b"?", payload(b"\0\1v", 99), payload(b"\x63"), payload(b"\1\0")]

    def command(rng):
        key, is_absolute = rng.choice(KEYS), rng.random() < 0.3
        options = [["replace"]] * 4 + [["odd"], ["IDLETIME", rng.choice([5, 5, -1, "x"])], ["idletime"]]
        options.append(["freq", rng.choice([0, 255, 256, -1, "x"])])
        chosen = [word for option in rng.sample(options, rng.randrange(3)) for word in option]
        ttl = rng.choice([0, moment(rng, in_ms=True, absolute=is_absolute)])
        restore = [rng.choice(["restore"] * 4 + ["RESTORE-ASKING"]), key, 0 if ttl == 2**63 - 1 else ttl]
        restore += [rng.choice(valid * 2 + invalid), *["ABSTTL"] * is_absolute, *chosen]
        reads = [["get"], ["lrange", 0, -1], ["hgetall"], ["smembers"], ["zrange", 0, -1], ["ttl"]]
        reads += [["xpending", "g"]] * (b"\0" not in key)       # Redis' error truncates the key there
        name, *rest = rng.choice(reads)
        others = [["dump", key], ["del", key], expiry_command(rng, key), other_type(rng, key)]
        return rng.choice([restore, restore, [name, key, *rest], rng.choice(others)])

    return command


NORMALISE = TIMES | {"dump": kind_only, "hgetall": unordered_pairs, "smembers": unordered}
