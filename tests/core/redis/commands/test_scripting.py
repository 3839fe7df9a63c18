"""Scripts: the same replies as from Redis, no way out of the sandbox, and a limit on everything."""

import hashlib

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.redis.commands import scripting
from fastkv._core.redis.staging import workspace
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv.service.access.principal import Caller
from tests.core.redis.differential import installed, parse
from tests.core.redis.generators.scripting import SCRIPTS
from tests.core.redis.local import LocalEngine, words

SHEBANGS = [
    "#!lua\nreturn 1", "#!lua", "#!py x\nreturn 1", "#!lua a=b\n", "#!lua flags=\nerror('x')",
    "#!lua flags=allow-oom,x\n", "#!lua flags=no-writes\nreturn 1", "#!lua flags=allow-oom,\n", "#!lua flags=,\n",
    "#!lua" + " flags=allow-oom" * 100 + "\nreturn 1",
    "#!lua flags=allow-stale,no-writes\nreturn redis.call('set', 'a', 1)",
]  # fmt: skip


@pytest.fixture
def local() -> LocalEngine:
    return LocalEngine()


def sha1(script: str) -> str:
    return hashlib.sha1(script.encode()).hexdigest()


def differences(local, real_redis, commands, protocol=2) -> dict:
    real_redis(b"reset"), real_redis(b"flushall"), real_redis(b"hello", b"%d" % protocol)
    replies = {tuple(each): (local(*each, protocol=protocol), real_redis(*words(each))) for each in commands}
    return {command: (ours, real) for command, (ours, real) in replies.items() if ours != real}


@installed
@pytest.mark.parametrize("protocol", [2, 3])
def test_scripts_reply_as_in_redis(local, real_redis, protocol):
    scripts = [*SCRIPTS, *SHEBANGS, "\n\nredis.call('incr', 's')", "\x1bLua"]
    commands = [["set", "s", "text"], *(["eval", script, 1, "k", "v", "w"] for script in scripts)]
    assert not differences(local, real_redis, commands, protocol)


@installed
def test_arguments_are_checked_as_in_redis(local, real_redis):
    commands = [
        ["eval", "return", "x"], ["eval", "return", -1], ["eval", "return", 2, "a"], ["evalsha", "x", "x"],
        ["evalsha", "0" * 40, 0], ["evalsha", "0" * 40, "x"], ["eval", "return 7", 0],
        ["evalsha", sha1("return 7").upper(), 0], ["evalsha_ro", sha1("return 7"), 0], ["eval", "(", 0],
        ["evalsha", sha1("("), 0], ["eval_ro", "redis.call('del', 'a')", 0], ["eval_ro", "redis.call('get', 'a')", 0],
        *(["eval_ro", script, 0] for script in SHEBANGS),
    ]  # fmt: skip
    assert not differences(local, real_redis, commands)


def test_a_script_is_one_transaction(local):
    assert local("EVAL", "redis.call('set', KEYS[1], 1) redis.call('set', 'other', 2) return 1", 1, "k") == b":1\r\n"
    assert local.table.revision == 1
    script = ["EVAL", "redis.call('incr', 'k') redis.call('select', 1) redis.setresp(3) error('x')", 0]
    failed, *rest = local.multi(script, ["EVAL_RO", "return 1", 0], "INCR k", "GET none")
    assert failed.startswith(b"-ERR user_script:1: x")
    assert rest == [b":1\r\n", b":3\r\n", b"$-1\r\n"]


def test_a_script_has_the_permissions_of_its_user(local):
    grants = Grants("user")
    grants.replace([(b"a", b"c")], [(b"a", b"b")])
    checks = "local may = redis.acl_check_cmd return {may('set', 'a', 1), may('get', 'b'), may('del', 'a', 'b')}"
    allowed, denied = (
        local.submit([words(["EVAL", script, 0])], caller=Caller("user", grants))
        for script in (checks, "redis.call('set', 'a', 1) pcall(redis.pcall, 'set', 'b', 1)")
    )
    local.run()
    assert allowed.reply == b"*3\r\n:1\r\n:1\r\n$-1\r\n"
    assert denied.status == Status.PERMISSION_DENIED
    assert local("EXISTS a b") == b":0\r\n"


def test_a_script_that_must_wait_for_the_disk_takes_effect_once(local):
    failures = [WouldBlock(b"cold")]

    def count_subscribers(channel, sharded):
        if failures:
            raise failures.pop()
        return 7

    local.engine.count_subscribers = count_subscribers
    script = "return {redis.call('incr', 'n'), pcall(redis.call, 'publish', 'channel', 'x')}"
    request = local.submit([words(["EVAL", script, 0])])
    local.run()
    assert not failures
    assert request.reply == b"*3\r\n:1\r\n:1\r\n:7\r\n"


def test_a_script_cannot_flood_the_log(local, caplog):
    for _ in range(2):
        caplog.clear()
        local("EVAL", "for i = 1, 200 do redis.log(redis.LOG_WARNING, i, ('x'):rep(1e4)) end", 0)
        assert len(caplog.messages) == 101
        assert caplog.messages[0] == "Lua script: 1 " + "x" * 4094
        assert "the rest are dropped" in caplog.messages[-1]


def test_random_numbers_differ_between_scripts(local):
    assert len({local("EVAL", "local x = math.random(1e9) math.randomseed(1) return x", 0) for _ in range(20)}) == 20


def test_the_least_recently_used_script_is_evicted(local):
    scripts = local.engine.scripts
    scripts.budget_bytes = 800
    first, second = scripts.add(b"return 1"), scripts.add(b"return 2")
    assert local("EVALSHA", first, 0) == b":1\r\n"
    third = scripts.add(b"return 3")
    assert [scripts.source(name) for name in (first, second, third)] == [b"return 1", None, b"return 3"]
    scripts.budget_bytes = 10
    scripts.add(b"return 4")
    assert len(scripts) == 1
    scripts.flush()
    assert local("EVALSHA", sha1("return 4"), 0).startswith(b"-NOSCRIPT")


def test_compiled_scripts_do_not_use_up_the_memory_of_later_ones(local):
    for number in range(20):
        assert local("EVAL", f"return #'{number:02}{'x' * (1 << 20)}' + #('y'):rep(2^23)", 0) == b":9437186\r\n"


# -- the sandbox -------------------------------------------------------------------------------------------------------


UNAVAILABLE = [
    "io", "debug", "package", "require", "module", "dofile", "loadfile", "python", "newproxy", "getfenv", "setfenv",
    "os.execute", "os.getenv",
]  # fmt: skip


@pytest.mark.parametrize("name", UNAVAILABLE)
def test_sandbox_escapes_are_unavailable(local, name):
    for script in (f"return type({name})", f"return type(_G.{name})", f"return loadstring('return {name}')()"):
        reply = local("EVAL", script, 0)
        assert reply in (b"$3\r\nnil\r\n", b"$-1\r\n") or b"nonexistent global" in reply


def test_bytecode_is_not_loaded(local):
    script = "local parts = {string.dump(function() end)} return load(function() return table.remove(parts) end) == nil"
    assert local("EVAL", script, 0) == b":1\r\n"


def test_scripts_are_isolated_from_each_other(local):
    for script in (
        "getmetatable('').__index = {}", "getmetatable(string).__index = {}", "setmetatable(string, {})",
        "string.rep = nil", "rawset(_G, 'string', 1)", "table.insert(math, 1)", "rawset(getmetatable(''), 1, 1)",
        "setmetatable(getmetatable(_G), nil)",
    ):  # fmt: skip
        assert b"Attempt to modify a readonly table" in local("EVAL", script, 0), script
    script = """
        local seen = {('x'):rep(2), cjson.encode(1/3), loadstring('return type(KEYS)')()}
        cjson.encode_number_precision(1)
        return seen"""
    for _ in range(2):
        assert [each.value for each in parse(local("EVAL", script, 0)).value] == [b"xx", b"0.33333333333333", b"table"]


@pytest.mark.parametrize(
    ("script", "reply"),
    [
        ("return setmetatable({1}, {__index = function() while true do end end})", b"*1\r\n:1\r\n"),
        ("local t = {} t[1] = t return t", b"stack limit"),
        ("return (('a'):rep(1e5)):find(('a?'):rep(1e5))", b"pattern too complex"),
        ("return cmsgpack.unpack(('\\145'):rep(1e6))", b"stack overflow"),
        ("cjson.decode_max_depth(1e9) return cjson.decode(('['):rep(1e6))", b"too many nested"),
        ("cjson.encode_max_depth(1e9) local t = {} t[1] = t return cjson.encode(t)", b"excessive nesting"),
        ("local function f() return (('x'):gsub('x', f)) end return f()", b"stack overflow"),
        ("local function f() return coroutine.wrap(f)() end return f()", b"stack overflow"),
        ("return unpack({}, -2^31, 2^31 - 1)", b"too many results"),
        ("return #(''):rep(2^31 - 1)", b":0"),
        ("error({})", b"unknown error"),
        ("error(setmetatable({}, {__index = error}))", b"unknown error"),
        (
            f"local function f({', '.join(f'p{i}' for i in range(190))}, ...) return 1 end "
            "for i = 1, 100 do coroutine.wrap(function() f() end)() end collectgarbage() return 5",
            b":5",
        ),
    ],
    ids=lambda value: str(value)[:40],
)
def test_extreme_scripts_do_not_crash_the_process(local, script, reply):
    assert reply in local("EVAL", script, 0)


# -- limits ------------------------------------------------------------------------------------------------------------

SHARED = "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t, t, t} end "
SPARSE = "local t = {" + ", ".join(f"[2^{power}] = 1" for power in range(29, -1, -1)) + "} "
SLOW = [
    "while true do end",
    "while true do pcall(function() while true do end end) end",
    "local function f() return pcall(f) end while true do f() end",
    "xpcall(function() while true do end end, function() while true do end end)",
    "xpcall(error, function() while true do end end)",
    "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
    "return setmetatable({}, {__index = function() while true do end end})[1]",
    "while true do redis.pcall('get', 'a') end",
    "(('a'):rep(200)):find(('a*'):rep(20) .. 'b')",
    "(('a'):rep(1e6)):gsub('.-b', '')",
    "for _ in (('('):rep(1e6)):gmatch('%b()') do end",
    "(('a'):rep(1e6)):match('[' .. ('b'):rep(1e6) .. ']')",
    "local a = ('a'):rep(4e6) while true do a:find(('a'):rep(1e5) .. 'b', 1, true) end",
    "local a = ('\\0'):rep(4e6) local b = a .. 'x' while a < b do end",
    "local a = ('1'):rep(4e6) while a + 0 do end",
    "local a = ('a'):rep(4e6) while a .. 'x' do end",
    "local a, t = ('\\0'):rep(1e6), {} for i = 1, 1e4 do t[i] = a end table.sort(t)",
    "table.insert({}, -2^31, 1)",
    SPARSE + "table.remove(t, 1)",
    SHARED + "cjson.encode(t)",
    SHARED + "cmsgpack.pack(t)",
    "loadstring('local a return a' .. (' or a'):rep(1e5))",
    "while true do collectgarbage() end",
]


@pytest.mark.parametrize("script", SLOW, ids=lambda script: script[-50:])
def test_a_script_has_a_time_limit(local, script):
    local.set_limits(duration_ms=30)
    assert b"the limit is 30 (limits.request_duration_ms)" in local("EVAL", f"redis.call('set', 'k', 1); {script}", 0)
    assert local("EVAL", "return redis.call('exists', 'k')", 0) == b":0\r\n"


def test_the_elapsed_time_is_limited_too(local, monkeypatch):
    local.set_limits(duration_ms=3_600_000)
    monkeypatch.setattr(workspace, "MAX_SLOWDOWN", 1e-6)
    assert b"request too long" in local("EVAL", "for i = 1, 1e9 do end", 0)


def test_compilation_and_conversion_have_a_time_limit(local, monkeypatch):
    local.set_limits(duration_ms=30)
    monkeypatch.setattr(workspace, "MAX_STALL_MS", 30)
    source = b"local a return a" + b" or a" * 100_000
    assert b"request too long" in local("EVAL", source, 0)
    assert b"request too long" in local("EVAL", SHARED + "return t", 0)
    assert b"request too long" in local(scripting.LOAD_SCRIPT, source)


def test_garbage_does_not_count_towards_the_memory_limit(local):
    local.set_limits(memory_bytes=64 << 20, duration_ms=60_000)
    script = "local kept = ('x'):rep(12e6) for i = 1, 30 do local dropped = ('y'):rep(1e6 + i) end return #kept"
    assert local("EVAL", script, 0) == b":12000000\r\n"


OVER_A_LIMIT = {
    "memory": ("local text = ('x'):rep(1e9)", "not enough memory"),
    "memory in parts": ("local t = {} for i = 1, 1e9 do t[i] = ARGV[1] .. i end", "not enough memory"),
    "memory at once": ("local text = table.concat(repeated(ARGV[1], 99))", "not enough memory"),
    "memory for replies": (
        "local t = {} for i = 1, 20 do t[i] = redis.call('getrange', 'big', i, -1) end",
        "not enough memory",
    ),
    "memory for JSON": ("cjson.decode('[' .. ('[],'):rep(4e5) .. '1]')", "not enough memory"),
    "JSON": ("cjson.encode(repeated(ARGV[1], 20))", "not enough memory"),
    "arguments": ("redis.call('mset', unpack(repeated(ARGV[1], 40)))", "half of limits.request_memory_bytes"),
    "written key": ("redis.call('set', ('k'):rep(65001), 1)", "key length must be"),
    "read key": ("redis.pcall('get', ('k'):rep(65001))", "key length must be"),
    "value": ("redis.call('setrange', 'k', 4 * 2^20, 'x')", "4,194,305 bytes, and the limit is 4,194,304"),
}
CALLERS = {
    "alone": "f()",
    "in pcall": "pcall(f)",
    "in xpcall": "xpcall(f, tostring)",
    "in a coroutine": "coroutine.resume(coroutine.create(f))",
}


@pytest.mark.parametrize("caller", CALLERS)
@pytest.mark.parametrize("limit", OVER_A_LIMIT)
def test_a_script_that_exceeds_a_limit_changes_nothing(local, limit, caller):
    local.set_limits(memory_bytes=64 << 20, duration_ms=60_000)
    statement, error = OVER_A_LIMIT[limit]
    big = b"x" * (1 << 20)
    local("SET", "big", big)
    script = f"""
        local function repeated(item, count) local t = {{}} for i = 1, count do t[i] = item end return t end
        local function f() {statement} end
        redis.call('incr', KEYS[1])
        {CALLERS[caller]}
        return 1"""
    assert error.encode() in local.multi("INCR m", ["EVAL", script, 1, "n", big])
    assert local("EVAL", "return redis.call('exists', 'n', 'm')", 0) == b":0\r\n"
