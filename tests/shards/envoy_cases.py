"""A valid example of each Redis command, for keys that SEED has created. `@` stands for their hash tag."""

import shlex
from hashlib import sha1

from fastkv.api.redis.command_table import find
from fastkv.api.redis.dispatch import COMMANDS

SCRIPT = "return redis.call('get', KEYS[1])"
SHA = sha1(SCRIPT.encode()).hexdigest()
LIBRARY = """#!lua name=cases
redis.register_function{function_name='read', flags={'no-writes'}, callback=function(keys)
    return redis.call('get', keys[1])
end}"""
LATER = 4_000_000_000
"""A Unix time."""

SEED = """
local tag = KEYS[1]
redis.call('mset', tag .. 'string', 'text', tag .. 'number', 5)
redis.call('hset', tag .. 'hash', 'f', 1)
redis.call('rpush', tag .. 'list', 3, 1, 2)
redis.call('sadd', tag .. 'set', 'm')
redis.call('zadd', tag .. 'zset', 1, 'm')
redis.call('geoadd', tag .. 'geo', 10, 50, 'm', 11, 50, 'n')
redis.call('pfadd', tag .. 'hll', 'm')
redis.call('json.set', tag .. 'json', '$', '{"a":[1,2],"b":true,"n":1,"s":"x"}')
redis.call('xadd', tag .. 'stream', '1-1', 'f', 1)
redis.call('xadd', tag .. 'stream', '2-1', 'f', 2)
redis.call('xgroup', 'create', tag .. 'stream', 'g', 0)
redis.call('xreadgroup', 'group', 'g', 'c', 'count', 1, 'streams', tag .. 'stream', '>')
return 1
"""
COLLECT = """
local readers = {
    string = {'get'}, hash = {'hgetall'}, list = {'lrange', 0, -1}, set = {'smembers'},
    zset = {'zrange', 0, -1, 'withscores'}, stream = {'xrange', '-', '+'}, ['ReJSON-RL'] = {'json.get'},
}
local found = {}
for db = 0, 1 do
    redis.call('select', db)
    for name in string.gmatch('string number hash list set zset geo hll stream json new count', '%a+') do
        local key = KEYS[1] .. name
        local reader = readers[redis.call('type', key).ok]
        if reader then
            local value = redis.call(reader[1], key, unpack(reader, 2))
            local groups = name == 'stream' and redis.call('xinfo', 'groups', key)
            table.insert(found, {db, name, value, groups, redis.call('ttl', key) > 0})
            redis.call('del', key)
        end
    end
end
return found
"""
"""Returns and deletes all keys that the examples use."""

EXAMPLES = f"""
del @string @list; unlink @string @list; exists @string @new @list; touch @string @list; type @hash
rename @string @new; renamenx @string @new; move @string 1; copy @string @new db 1; dump @string
restore @new 0 DUMP; restore-asking @new 0 DUMP; object encoding @list; memory usage @string
expire @string 900; pexpire @string 900000; expireat @string {LATER}; pexpireat @string {LATER}000; persist @string
ttl @string; pttl @string; expiretime @string; pexpiretime @string; sort @list store @new; sort_ro @list
keys @str?ng; scan 0; randomkey; dbsize; flushdb; flushall; select 0; select 1; swapdb 0 1

get @string; set @string v get; setnx @new v; setex @new 900 v; psetex @new 900000 v; getset @string v; getdel @string
getex @string ex 900; digest @string; delex @string ifeq text; delifeq @string text; mget @string @list @new
mset @string v @new w; msetnx @new v; msetex 2 @string v @new w ex 900; strlen @string; append @string v
getrange @string 1 2; substr @string 1 2; setrange @string 1 v; incr @number; decr @number; incrby @number 2
decrby @number 2; incrbyfloat @number 0.5; lcs @string @string; getbit @string 1; setbit @string 0 1; bitcount @string
bitpos @string 1; bitop or @new @string @number; bitfield @string incrby u8 0 1; bitfield_ro @string get u8 0
pfadd @hll n; pfcount @hll @new; pfmerge @new @hll

hdel @hash f; hexists @hash f; hget @hash f; hgetall @hash; hincrby @hash f 2; hincrbyfloat @hash f 0.5; hkeys @hash
hlen @hash; hmget @hash f g; hmset @hash f 2; hrandfield @hash; hscan @hash 0; hset @hash f 2; hsetnx @new f 2
hstrlen @hash f; hvals @hash; hexpire @hash 900 fields 1 f; hpexpire @hash 900000 fields 1 f
hexpireat @hash {LATER} fields 1 f; hpexpireat @hash {LATER}000 fields 1 f; httl @hash fields 1 f
hpttl @hash fields 1 f; hexpiretime @hash fields 1 f; hpexpiretime @hash fields 1 f; hpersist @hash fields 1 f
hgetdel @hash fields 1 f; hgetex @hash ex 900 fields 1 f; hsetex @hash ex 900 fields 1 f 2

lindex @list 1; linsert @list before 1 v; llen @list; lmove @list @new left left; lmpop 1 @list left; lpop @list
lpos @list 1; lpush @list v; lpushx @list v; lrange @list 0 -1; lrem @list 0 1; lset @list 0 v; ltrim @list 0 1
rpop @list; rpoplpush @list @new; rpush @list v; rpushx @list v; blmove @list @new left left 1; blmpop 1 1 @list left
blpop @list 1; brpop @list 1; brpoplpush @list @new 1

sadd @set m; scard @set; sdiff @set @new; sdiffstore @new @set; sinter @set @set; sintercard 1 @set
sinterstore @new @set; sismember @set m; smembers @set; smismember @set m n; smove @set @new m; spop @set
srandmember @set; srem @set m; sscan @set 0; sunion @set @new; sunionstore @new @set

zadd @zset 2 n; zincrby @zset 0.5 m; zrem @zset m; zcard @zset; zscore @zset m; zmscore @zset m n; zrank @zset m
zrevrank @zset m; zrandmember @zset; zscan @zset 0; zpopmin @zset; zpopmax @zset; zmpop 1 @zset min; bzpopmin @zset 1
bzpopmax @zset 1; bzmpop 1 1 @zset min; zunion 2 @zset @geo; zinter 2 @zset @geo; zdiff 2 @geo @zset
zintercard 2 @zset @geo; zunionstore @new 2 @zset @geo; zinterstore @new 2 @zset @geo; zdiffstore @new 2 @geo @zset
zrange @zset 0 -1 withscores; zrevrange @zset 0 -1; zrangebyscore @zset 0 9; zrevrangebyscore @zset 9 0
zrangebylex @zset - +; zrevrangebylex @zset + -; zcount @zset 0 9; zlexcount @zset - +; zrangestore @new @zset 0 -1
zremrangebyrank @zset 0 0; zremrangebyscore @zset 0 9; zremrangebylex @zset - +

geoadd @geo 12 50 o; geopos @geo m; geohash @geo m; geodist @geo m n; geosearch @geo frommember m byradius 99 km asc
geosearchstore @new @geo frommember m byradius 99 km; georadius @geo 10 50 99 km store @new
georadius_ro @geo 10 50 99 km asc; georadiusbymember @geo m 99 km store @new; georadiusbymember_ro @geo m 99 km asc

xadd @stream 3-1 f 3; xtrim @stream maxlen 1; xdel @stream 1-1; xdelex @stream ids 1 1-1; xackdel @stream g ids 1 1-1
xsetid @stream 9-1; xlen @stream; xrange @stream - +; xrevrange @stream + -; xread streams @stream 0
xgroup create @stream h 0; xreadgroup group g c streams @stream >; xack @stream g 1-1; xpending @stream g
xclaim @stream g d 0 1-1; xautoclaim @stream g d 0 0; xinfo groups @stream

json.set @json $.n 2; json.get @json $.a; json.mget @json @new $.n; json.mset @json $.n 2 @new $ 1; json.del @json $.a
json.forget @json $.a; json.merge @json $.n 2; json.type @json; json.clear @json $.a; json.toggle @json $.b
json.numincrby @json $.n 2; json.nummultby @json $.n 2; json.strappend @json $.s '"y"'; json.strlen @json $.s
json.objkeys @json; json.objlen @json; json.arrappend @json $.a 3; json.arrindex @json $.a 2; json.arrlen @json $.a
json.arrinsert @json $.a 0 3; json.arrpop @json $.a; json.arrtrim @json $.a 0 0; json.resp @json
json.debug memory @json

eval "{SCRIPT}" 1 @string; eval_ro "{SCRIPT}" 1 @string; evalsha {SHA} 1 @string; evalsha_ro {SHA} 1 @string
eval "redis.call('select', 1) return redis.call('incr', KEYS[1])" 1 @new
fcall read 1 @string; fcall_ro read 1 @string; function list; script load "{SCRIPT}"; script exists {SHA} {"0" * 40}

watch @string; unwatch; multi; exec; discard
publish @channel text; spublish @channel text; subscribe @channel; psubscribe @channel; ssubscribe @channel
unsubscribe @channel; punsubscribe @channel; sunsubscribe @channel

auth app app-password; hello 2; hello 3; ping; ping text; echo text; time; quit; reset; readonly; readwrite; asking
client setname name; client setinfo lib-name name; client reply off; client tracking on; client no-touch on
client no-evict on; client caching yes; client pause 100

info; role; command; config get databases; config set slowlog-max-len 128; cluster keyslot @string; debug sleep 0
wait 0 0; waitaof 0 0 0; bgsave; lastsave; save; bgrewriteaof; failover; migrate 127.0.0.1 1 @string 0 1
replicaof no one; slaveof no one; shutdown; psync ? -1; replconf capa eof; sync; monitor
"""


def _list_cases() -> dict[str, list[list[str]]]:
    cases: dict[str, list[list[str]]] = {}
    for example in filter(None, EXAMPLES.replace("\n", "; ").split("; ")):
        words = shlex.split(example)
        cases.setdefault(find(COMMANDS, [word.encode() for word in words]).name, []).append(words)
    for name, command in COMMANDS.items():
        if b"|" in name:        # most need no arguments, or are refused whatever these are
            cases.setdefault(command.name, [command.name.split("|") + ["0"] * (abs(command.arity) - 2)])
    return cases


CASES = _list_cases()
"""The examples of each command by its name."""
