"""Scripts whose replies are compared."""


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
return {table.concat({}), table.concat({1.5, 'b', 'c'}, 7, 2), table.concat({[0] = 1, 2, 3}, nil, 0, 1)}
return {table.concat({1}, ',', 3, 2), table.concat({[2^31 - 1] = 'x'}, ',', 2^31 - 1, 2^31 - 1)}
return table.concat({1, {}})
return table.concat({1}, ',', 1, 2)
return table.concat('x', {})
return (('ab'):gsub('.', function(c) pcall(table.concat, {c, {}}) return table.concat({c, c}, '-') end))
return redis.call('incr', 's', 'x') + 1
return redis.error_reply('')
return redis.pcall('set', 'a', -0.0) and redis.call('get', 'a')
redis.call('select', 1) return {redis.call('get', 's'), redis.call('set', 'a', 1), redis.call('keys', '*')}
return redis.call('get', 's')
return redis.call('select', 99)
return {redis.call('publish', 'channel', 'x'), redis.call('scan', 0, 'match', 's', 'count', 100)}
redis.setresp(3) return {type(redis.call('get', 'none')), true, false}
redis.setresp(4)
redis.setresp()
return {{double = 3.5}, {double = 1/0}, {double = 1}, {big_number = '12\n3'}, {map = {a = {1}}}, {set = {a = 1}}}
return {{verbatim_string = {format = 'md', string = 'a\nb'}}, {verbatim_string = {format = 'txt'}, 5}, {map = 1}}
return {redis.set_repl(redis.REPL_ALL), redis.breakpoint()}
redis.set_repl(9)
return redis.acl_check_cmd('set', 'a', 1)
return redis.acl_check_cmd('nope')
redis.call('hset', 'h', 'f', 1) redis.call('sadd', 'e', 'm') return redis.call('zadd', 'z', 1.5, 'm')
return {redis.call('hgetall', 'h'), redis.call('smembers', 'e'), redis.call('zrange', 'z', 0, -1, 'withscores')}
redis.setresp(3) return {redis.call('hgetall', 'h'), redis.call('smembers', 'e'), redis.call('zscore', 'z', 'm')}
redis.setresp(3) return {redis.call('hgetall', 'h').map.f, redis.call('hmget', 'h', 'none', 'f')[2]}
return {redis.call('lpop', 'none', 1), redis.call('blmpop', 0, 1, 'none', 'left')}
return {redis.pcall('blpop', 'none', 0), redis.pcall('bzpopmin', 'z', 0)}
return redis.call('XRead', 'block', 0, 'streams', 'none', '$')
return {xpcall(function() error('x') end, function(text) return text .. '!' end)}
return {xpcall(function() return 1, 2 end, error)}
return {xpcall(function() redis.call('incr', 's') end, function(problem) return problem.err end)}
return loadstring('return ARGV[1]')()
return {select(2, loadstring('return (', 'name'))}
return loadstring('x = 1')()
return loadstring(string.dump(function() return 1 end))()
local parts = {'1', 'return '} return load(function() return table.remove(parts) end)()
local f = coroutine.wrap(function(a) coroutine.yield(a) return redis.call('get', 's') end) return {f(1), f()}
return _G
return _G.KEYS
_G.x = 1
setmetatable(_G, {})
getmetatable(_G).__index = {}
rawset(redis, 'call', 1)
local function f() return 1 + f() end return f()
error(nil)
error(setmetatable({err = 'E x'}, {}))
math.randomseed(7) return {tostring(math.random()), math.random(100), math.random(-5, 5)}
return math.random(0)
local t = {3, 1, 2} table.sort(t) table.insert(t, 2, 9) table.insert(t, 7) return {table.remove(t, 1), t}
local t = {1} table.insert(t, 3, 3) table.insert(t, -1, 4) return {t[-1], t[2], t[3], table.remove({})}
table.sort({1, 'x'})
table.insert({}, 1, 2, 3)
return {('ab'):rep(5), ('ab'):rep(0), ('ab'):rep(-1), (''):rep(9), unpack({1, 2, 3}, 2)}
return unpack({}, 1, 1e8)
return {('a.b'):find('.', 1, true), ('abc'):gsub('%w', {a = 1, b = false}), ('abc'):gsub('.', string.upper, 2)}
return ('abc'):gsub('.', function() return {} end)
return ('abc'):gsub('b', function(b) return (b:gsub('', cjson.encode)) end)
cjson.encode({[1000] = 1})
cjson.encode({0/0})
cjson.encode({[true] = 1})
local t = {} t[1] = t cjson.encode(t)
cjson.decode(('['):rep(1001))
return {cjson.encode_sparse_array(true), cjson.encode({[99] = 1}), cjson.encode_sparse_array(false)}
return {cjson.encode_number_precision(3), cjson.encode({1/3, 12345}), cjson.encode_number_precision(14)}
return {cjson.encode_invalid_numbers('null'), cjson.encode({1/0}), cjson.encode_invalid_numbers('off')}
cjson.encode_max_depth(0)
local t = {} t[1] = t return cmsgpack.pack(t)
return {cmsgpack.pack(('x'):rep(70000)):sub(1, 6), cmsgpack.pack({('x'):rep(300):byte(1, -1)}):sub(1, 6)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 2), cmsgpack.unpack_one(cmsgpack.pack(1, 2), 1)}
cmsgpack.unpack_one('', 1)
cmsgpack.pack()
""".strip().splitlines()
"""One in each line. They run in this order, with a key and two arguments."""
