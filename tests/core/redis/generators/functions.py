"""Random FUNCTION and FCALL commands."""

from tests.core.redis.differential import Parsed, kind_only

BODIES = [
    "return {keys, args}", "return redis.call('incr', keys[1])", "return redis.pcall('get', keys[1])", "return nil + 1",
    "return cjson.encode(args)", "redis.register_function('x', 1)", "x = 1", "return redis.call('function', 'list')",
]  # fmt: skip
INVALID_ARGUMENTS = [
    "()", "('f')", "({}, 1)", "('f', 1)", "('f-', function() end)", "{}", "{function_name='f'}", "{function_name={}}",
    "{description={}}", "{callback=1}", "{flags=1}", "{flags={'x'}}", "{x=1}",
]  # fmt: skip
INVALID_CODE = [
    "x", "return 1", "error('x')", "local x = nil + 1", "redis.call('get', 'x')", "math.random()", "x = 1",
    "redis.x = 1", "for i = 1, 2 do redis.register_function('twice', function() end) end",
    *(f"redis.register_function{arguments}" for arguments in INVALID_ARGUMENTS),
]  # fmt: skip
INVALID_HEADS = ["x", "#!lua", "#!lua\n", "#!lua x=1\n", "#!lua name=a name=b\n", "#!js name=a\n", "#!lua name=a-b\n"]


def library(name="jobs", function="count", body=BODIES[1], options="", before=""):
    named = f"function_name='{function}', callback=function(keys, args) {body} end, {options}"
    return f"#!lua name={name}\n{before} redis.register_function{{{named}}}"


def random_command(rng):
    name, function = rng.choice("abB"), rng.choice("fFgh")
    options = rng.choice(["", "flags={'no-writes'}", "flags={'allow-oom', 'no-writes'}, description='é\"'"])
    invalid = rng.choice([*INVALID_HEADS, *(f"#!lua name={name}\n{code}" for code in INVALID_CODE)])
    load = ["function", "load", *rng.choice([[], ["replace"], ["REPLACE"], ["other"]])]
    call = [rng.choice(["fcall", "fcall_ro"]), function, rng.choice([1, 1, 1, 0, -1, 9, "x"]), "key", "argument"]
    return rng.choice([
        *[[*load, library(name, function, rng.choice(BODIES), options)], call, call] * 3, [*load, invalid],
        ["function", "delete", name], ["function", *rng.choice([["stats"], ["kill"], ["dump"], ["flush", "sync"]])],
        ["function", "list", *rng.choice([[], ["withcode"], ["libraryname", "b*"], ["libraryname"], ["x"]])],
        ["function", *rng.choice([["flush", "x"], ["flush", 1, 2], ["restore", "x"], ["restore", 1, 2], ["delete"]])],
    ])  # fmt: skip


def by_name(reply):
    return Parsed(reply.kind, sorted(reply.value, key=repr)) if reply.kind == b"*" else reply


NORMALISE = {"function list": by_name, "function dump": kind_only}
