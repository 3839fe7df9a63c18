"""Scripts: the same answers as from Redis, and no way out of the sandbox."""

from __future__ import annotations

import pytest

from fastkv.api.redis import lua
from fastkv.api.redis.replies import CommandError, encode
from tests.api.redis.conftest import Client
from tests.api.redis.real_redis import RealRedis, installed

SCRIPTS = r"""
return redis.call('get', 'none')
return redis.call('get', 's')
return redis.call('incr', 's')
return redis.pcall('incr', 's')
return redis.call('nope')
return redis.pcall('nope')
return redis.call('get')
return redis.call('get', 'a', 'b')
return redis.call()
return redis.call({})
return redis.call('set', 'a', true)
return redis.call('set', 'a', 'b')
return redis.call('set', 'a', 'b').ok
return redis.call('set', 'a', 'b', 'ex', '0')
return redis.call('expire', 's', 5, 'odd')
return {redis.call('set', 'a', 1.5), redis.call('get', 'a')}
return {redis.call('set', 'a', 1e19), redis.call('get', 'a'), redis.call('append', 'a', 0.1), redis.call('get', 'a')}
return redis.call('mget', 's', 'none', 's')
return redis.call('mget', 's', 'none')[2] == false
return redis.call('multi')
return redis.call('eval', 'return 1', 0)
return redis.call('script', 'load', 'x')
return redis.call('watch', 'a')
return redis.call('time')[1] + 0 >= 0
redis.call('set', 'w', 1) error('x')
return redis.call('get', 'w')
return {err = 'MY bad'}
return {err = ''}
return {err = 'a\nb'}
return {ok = 'fine'}
return redis.error_reply('oops')
return redis.error_reply('My Error')
return redis.error_reply('-X y')
return redis.error_reply('-Xy')
return redis.error_reply()
return redis.error_reply(5)
return redis.status_reply('y')
return redis.status_reply()
return redis.sha1hex('')
return redis.sha1hex()
return redis.log(redis.LOG_WARNING, 'x')
return redis.log('x')
return redis.log(9, 'x')
return redis.REDIS_VERSION
return redis.replicate_commands()
return redis.setresp(3)
return
return nil
return false
return true
return 3.7
return -3.7
return 1e20
return 0/0
return 'a\0b'
return {1, 2, nil, 4}
return {nil, 1}
return {1, {2, 'x', false, true}, 2.9, {}}
local t = {} t[1] = 1 t.x = 2 return t
x = 1
return x
string.x = 1
redis.call = 1
return print
error('boom')
error('boom', 0)
error('boom', 2)
error(5)
error({err = 'E boom'})
local function f() error('deep') end  f()
local a, b = pcall(error, {err = 'E x'}) return {type(b), b}
local a, b = pcall(error, 'E x') return b
local a, b = pcall(error, {1}) return type(b)
local a, b = pcall(redis.call, 'incr', 's') return b
return pcall(redis.call, 'nope')
return #ARGV + nil
syntax error here
return (
return cjson.encode({1, 2, {a = 'x/y'}})
return cjson.encode({})
return cjson.encode({a = {b = {}}})
return cjson.encode({[1] = 1, [3] = 3})
return cjson.encode({a = 1.5})
return cjson.encode({b = true})
return cjson.encode({1, cjson.null})
return cjson.encode('\195\164\127\1"\\')
return cjson.encode(0.1)
return cjson.encode(1/3)
return cjson.encode(1e300)
local text = cjson.encode(function() end)
return cjson.decode('{"a": [1, 2.5, null]}').a[2]
return cjson.decode('[1, [2, "x"]]')
return cjson.decode('[null]')[1] == cjson.null
return {#KEYS, #ARGV, KEYS[1], ARGV[1], ARGV[2]}
KEYS[1] = 'x' return KEYS[1]
return KEYS.x
return ('x'):rep(3)
return tonumber('5') + 0.5
return unpack({1, 2})
return {math.floor(2.5), math.max(1, 2), #tostring({}) > 5, select('#', 1, nil)}
return table.concat({1, 2}, ',')
""".strip().splitlines()
"""Each in a line, and run with a key and two arguments."""

LEADS_OUT = [
    "io", "debug", "package", "require", "module", "dofile", "loadfile", "loadstring", "load", "python", "getfenv",
    "setfenv", "_G", "rawset", "xpcall", "coroutine", "newproxy", "string.dump", "os.execute", "os.getenv",
]  # fmt: skip


@pytest.fixture(scope="module")
def redis(tmp_path_factory):
    server = RealRedis(tmp_path_factory.mktemp("redis"))
    yield server
    server.close()


def both(conn: Client, redis: RealRedis, *command: bytes) -> tuple[bytes, bytes]:
    return encode(conn(*command), 2), redis(*command)


@installed
def test_scripts_answer_as_in_redis(conn: Client, redis: RealRedis) -> None:
    redis(b"flushall")
    both(conn, redis, b"set", b"s", b"text")
    different = {}
    for script in [*SCRIPTS, "\n\nredis.call('incr', 's')", "#!lua\nreturn 1", "#!py\nreturn 1", "\x1bLua"]:
        ours, real = both(conn, redis, b"eval", script.encode(), b"1", b"k", b"v", b"w")
        if ours != real:
            different[script] = ours, real
    assert not different


@installed
@pytest.mark.parametrize(
    "command",
    [
        "EVAL return",
        "EVAL return x",
        "EVAL return -1",
        "EVAL return 2 a",
        "EVALSHA x 0",
        "EVALSHA 0000000000000000000000000000000000000000 0",
        "EVALSHA 0000000000000000000000000000000000000000 x",
        "SCRIPT LOAD return",
        "SCRIPT LOAD (",
        "SCRIPT EXISTS 63143b6f8007b98c53ca2149822777b3566f9241 x",
        "EVALSHA 63143B6F8007B98C53CA2149822777B3566F9241 0",
        "SCRIPT FLUSH odd",
        "SCRIPT FLUSH sync x",
        "SCRIPT EXISTS",
        "SCRIPT nope",
        "SCRIPT KILL",
        "SCRIPT FLUSH",
        "SCRIPT EXISTS 63143b6f8007b98c53ca2149822777b3566f9241",
        "EVAL_RO redis.call('set','a',1) 0",
        "EVAL_RO redis.call('get','a') 0",
    ],
)
def test_commands_about_scripts_answer_as_in_redis(conn: Client, redis: RealRedis, command: str) -> None:
    ours, real = both(conn, redis, *command.encode().split())
    assert ours == real


@pytest.mark.parametrize(
    "script",
    [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "local function f() return pcall(f) end while true do f() end",
        "return setmetatable({}, {__index = function() while true do end end})[1]",
    ],
)
def test_a_script_has_a_run_time_limit(conn: Client, script: str) -> None:
    assert "the script ran for more than 50 ms" in str(conn("EVAL", script, 0))
    assert conn("EVAL", "return 5", 0) == 5


def test_converting_a_script_s_reply_always_terminates(conn: Client) -> None:
    endless = "{__index = function() while true do end end, __len = function() while true do end end}"
    assert conn("EVAL", f"return setmetatable({{1}}, {endless})", 0) == [1]
    assert "stack limit" in str(conn("EVAL", "local t = {} t[1] = t return t", 0))


def test_a_script_has_a_memory_limit(conn: Client) -> None:
    for script in ("return ('x'):rep(1e9)", "local t = {} for i = 1, 1e9 do t[i] = ('x'):rep(1e6) .. i end"):
        assert "not enough memory" in str(conn("EVAL", script, 0))
        assert conn("EVAL", "return 5", 0) == 5


@pytest.mark.parametrize("name", LEADS_OUT)
def test_sandbox_escapes_are_unavailable(conn: Client, name: str) -> None:
    answer = conn("EVAL", f"return type({name})", 0)
    assert answer == b"nil" or "nonexistent global" in str(answer)


def test_scripts_are_isolated_from_each_other(conn: Client) -> None:
    conn("EVAL", "getmetatable('').__index = {}", 0)
    for script in ("getmetatable(string).__index = {}", "setmetatable(string, {})", "string.rep = nil"):
        assert isinstance(conn("EVAL", script, 0), CommandError)
    assert conn("EVAL", "return ('x'):rep(2)", 0) == b"xx"


def test_a_script_is_one_transaction(conn: Client) -> None:
    script = "redis.call('set', KEYS[1], 1) redis.call('set', 'other', redis.call('get', 'third') or 'none') return 1"
    before = conn.bench.machine.revision
    assert conn("EVAL", script, 1, "k") == 1
    assert conn.bench.machine.revision == before + 1
    assert conn("MGET k other") == [b"1", b"none"]
    conn("MULTI")
    conn("EVAL", "return redis.call('incr', KEYS[1])", 1, "k")
    conn("INCR k")
    assert conn("EXEC") == [2, 3]


OVER_A_LIMIT = {
    "time": ("while true do end", "ran for more than"),
    "memory": ("local text = ('x'):rep(1e9)", "not enough memory"),
    "memory for a reply": (
        "local t = {} for i = 1, 20 do t[i] = redis.call('getrange', 'big', i, -1) end",
        "not enough memory",
    ),
    "memory for JSON": ("cjson.decode('[' .. ('[],'):rep(4e5) .. '1]')", "not enough memory"),
    "JSON": ("cjson.encode(repeated(ARGV[1], 20))", "Cannot serialise more than"),
    "arguments": ("redis.call('mset', unpack(repeated(ARGV[1], 40)))", "arguments of a command exceed"),
    "written key": ("redis.call('set', ('k'):rep(4097), 1)", "key length must be"),
    "read key": ("redis.call('get', ('k'):rep(4097))", "key length must be"),
    "value": ("redis.call('setrange', 'k', 4 * 2^20, 'x')", "exceeds maximum allowed size"),
}


@pytest.mark.parametrize("how", ["alone", "in MULTI", "in pcall"])
@pytest.mark.parametrize("limit", OVER_A_LIMIT)
def test_a_script_that_exceeds_a_limit_changes_nothing(
    conn: Client, monkeypatch: pytest.MonkeyPatch, limit: str, how: str
) -> None:
    if limit != "time":
        monkeypatch.setattr(lua, "MAX_SCRIPT_S", 60)
    statement, error = OVER_A_LIMIT[limit]
    big = bytes(1 << 20)
    conn("SET", "big", big)
    script = f"""
        local function repeated(item, count) local t = {{}} for i = 1, count do t[i] = item end return t end
        redis.call('incr', KEYS[1])
        {f"pcall(function() {statement} end)" if how == "in pcall" else statement}
        return 1"""
    if how == "in MULTI":
        conn("MULTI"), conn("INCR m")
    reply = conn("EVAL", script, 1, "n", big)
    if how == "in MULTI":
        reply = conn("EXEC")
    assert conn("MGET n m") == [None, None]
    assert str(reply).startswith("EXECABORT" if how == "in MULTI" else "ERR")
    assert error in str(reply)
    assert conn("EVAL", "return 5", 0) == 5
