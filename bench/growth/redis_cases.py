"""Every Redis command, with the complexity that Redis documents for these arguments."""

from bench.growth.cases import Growth, redis_cases

_STRINGS = """
    STRLEN {string}
    GETRANGE {string} 20000 20009
    SUBSTR {string} 20000 20009
    SETRANGE {string} 20000 {i}
    APPEND {string} x
    GETBIT {string} 99999
    SETBIT {string} 99999 1 ; SETBIT {string} 99999 0
    BITFIELD {string} INCRBY u8 99999 1
    BITFIELD_RO {string} GET u8 99999
    BITCOUNT {string} 20000 20009
    BITPOS {string} 1 20000 20009
    SETNX {string} x
    SET {string} x NX
    SET {string} x IFEQ other
    MSETNX {string} x
    DELEX {string} IFEQ other
    DELIFEQ {string} other
    SET copy {value} => SET copy x
    SET key x ; GET key ; GETSET key y ; GETEX key EX 1000 ; GETDEL key
    SETEX key 1000 x ; PSETEX key 1000000 x ; MSET key x other y ; MSETEX 1 key x EX 1000 ; MGET key other
    INCR number ; DECR number ; INCRBY number 2 ; DECRBY number 2 ; INCRBYFLOAT float 0.5
    PFADD {hll} {i}
"""
_KEYS = """
    TYPE {string}
    EXISTS {string}
    TOUCH {string}
    TTL {string} ; PTTL {string} ; EXPIRETIME {string} ; PEXPIRETIME {string}
    EXPIRE {string} 1000{i} ; PEXPIRE {string} 9000000{i}
    EXPIREAT {string} 9000000000 ; PEXPIREAT {string} 900000000000{i} ; PERSIST {string}
    SET copy {value} => RENAME copy moved-value
    SET copy {value} ; DEL moved-value => RENAMENX copy moved-value
    SET copy {value} ; SELECT 1 ; DEL copy ; SELECT 0 => MOVE copy 1
    SET copy {value} => DEL copy
    SET copy {value} => UNLINK copy
    SELECT 2 ; SET key {value} => FLUSHDB ; SELECT 0
    OBJECT ENCODING {string} ; OBJECT REFCOUNT {string} ; OBJECT IDLETIME {string}
    MEMORY USAGE {string}
    WATCH {string} ; UNWATCH
    SCAN 0 MATCH {string}* COUNT 10
    TYPE {zset} ; EXISTS {zset} ; TOUCH {zset} ; TTL {zset}
    EXPIRE {zset} 1000{i} ; PERSIST {zset}
    RENAME {zset} moved ; RENAME moved {zset}
    RENAME {ttl_hash} moved ; RENAME moved {ttl_hash}
    MOVE {hash} 1 ; SELECT 1 ; MOVE {hash} 0 ; SELECT 0
    OBJECT ENCODING {list} ; OBJECT ENCODING {hash} ; OBJECT ENCODING {set} ; OBJECT ENCODING {zset}
    MEMORY USAGE {list} ; MEMORY USAGE {hash} ; MEMORY USAGE {zset} ; MEMORY USAGE {pending}
    SCAN 0 COUNT 10
    RANDOMKEY
    DBSIZE
    SELECT 2 ; SET key x ; FLUSHDB ; SELECT 0
"""
_LISTS = """
    LLEN {list}
    LPUSH {list} x ; LPUSHX {list} x ; RPOP {list} ; LPOP {list}
    RPUSH {list} x ; RPUSHX {list} x ; BLPOP {list} 1 ; BRPOP {list} 1
    RPUSH {list} x x ; LMPOP 1 {list} LEFT ; BLMPOP 1 1 {list} RIGHT
    LMOVE {list} {list} LEFT RIGHT ; BLMOVE {list} {list} RIGHT LEFT 1
    RPOPLPUSH {list} {list} ; BRPOPLPUSH {list} {list} 1
    LINDEX {list} -1
    LSET {list} 0 {i}
    LRANGE {list} 0 9
    LPOS {list} missing MAXLEN 10
    LPUSH {list} x ; LTRIM {list} 1 -1
    LPUSH {list} x ; LINSERT {list} BEFORE x x ; LREM {list} 2 x
    LLEN {long_element} ; LINDEX {long_element} 0 ; LRANGE {long_element} -1 -1
    LPUSH {long_element} {i} ; LPOP {long_element} ; LSET {long_element} -1 {i}
"""
_HASHES = """
    HGET {hash} {member} ; HMGET {hash} {member} missing
    HLEN {hash} ; HEXISTS {hash} {member} ; HSTRLEN {hash} {member}
    HSET {hash} {member} {i} ; HMSET {hash} m0000001 {i}
    HSETNX {hash} new{i} x ; HDEL {hash} new{i}
    HINCRBY {hash} {member} 1 ; HINCRBYFLOAT {hash} m0000002 0.5
    HRANDFIELD {hash} ; HRANDFIELD {hash} 5 WITHVALUES ; HRANDFIELD {hash} -5
    HSCAN {hash} 0 COUNT 10
    HLEN {long_field} ; HGET {long_field} a
    HEXISTS {long_field} long
    HSTRLEN {long_field} long
    HKEYS {long_field}
    HSCAN {long_field} 0 NOVALUES
    HTTL {long_field} FIELDS 1 long
    HSETNX {long_field} long x
    HSET {long_field} a {i} z {i}
    HEXPIRE {long_field} 9000{i} FIELDS 1 long
    HLEN {ttl_hash} ; HGET {ttl_hash} {member} ; HRANDFIELD {ttl_hash}
    HTTL {ttl_hash} FIELDS 1 {member} ; HPTTL {ttl_hash} FIELDS 1 {member}
    HEXPIRETIME {ttl_hash} FIELDS 1 {member} ; HPEXPIRETIME {ttl_hash} FIELDS 1 {member}
    HEXPIRE {ttl_hash} 900{i} FIELDS 1 {member} ; HPEXPIRE {ttl_hash} 9000000{i} FIELDS 1 m0000000
    HEXPIREAT {ttl_hash} 9000000000 FIELDS 1 {member} ; HPERSIST {ttl_hash} FIELDS 1 {member}
    HPEXPIREAT {ttl_hash} 9000000000000 FIELDS 1 {member} ; HGETEX {ttl_hash} EX 900{i} FIELDS 1 {member}
    HSETEX {ttl_hash} EX 9000 FIELDS 1 new{i} x ; HGETDEL {ttl_hash} FIELDS 1 new{i}
    COPY {hash} copy REPLACE => HEXPIRE copy 9000 FIELDS 1 {member}
"""
_SETS = """
    SCARD {set} ; SISMEMBER {set} {member} ; SMISMEMBER {set} {member} missing
    SADD {set} new{i} ; SREM {set} new{i}
    SMOVE {set} moved {member} ; SMOVE moved {set} {member}
    SADD {set} a{i} b{i} c{i} ; SPOP {set} ; SPOP {set} 2
    SRANDMEMBER {set} ; SRANDMEMBER {set} 5 ; SRANDMEMBER {set} -5
    SSCAN {set} 0 COUNT 10
    SADD few m0000001 x ; SINTER {set} few ; SINTERCARD 2 {set} few ; SINTERSTORE result {set} few
    SINTERCARD 2 {set} {set} LIMIT 5
    SADD few m0000001 x ; SDIFF few {set} ; SDIFFSTORE result few {set}
    ZCARD {zset} ; ZSCORE {zset} {member} ; ZMSCORE {zset} {member} missing
    ZRANDMEMBER {zset} ; ZRANDMEMBER {zset} 5 WITHSCORES ; ZRANDMEMBER {zset} -5
    ZSCAN {zset} 0 COUNT 10
    SADD few m0000001 x ; ZINTER 2 {zset} few ; ZINTERCARD 2 {zset} few ; ZINTERSTORE result 2 {zset} few
    ZINTERCARD 2 {zset} {zset} LIMIT 5
    SADD few m0000001 x ; ZDIFF 2 few {zset} ; ZDIFFSTORE result 2 few {zset}
    GEOPOS {geo} {member} ; GEOHASH {geo} {member} ; GEODIST {geo} {member} m0000000
"""
_STREAMS = """
    XLEN {stream}
    XADD {stream} * f x
    COPY {stream} copy REPLACE => XSETID copy 9000000000000-0
    XRANGE {stream} {half} + COUNT 10 ; XREVRANGE {stream} {half} - COUNT 10
    XREAD COUNT 10 STREAMS {stream} {half}
    XINFO STREAM {pending} ; XINFO GROUPS {pending} ; XINFO CONSUMERS {pending} g
    XINFO STREAM {pending} FULL COUNT 10
    XGROUP CREATE {stream} new {half} ; XGROUP SETID {stream} new 0 ; XGROUP DESTROY {stream} new
    XGROUP CREATECONSUMER {pending} g new ; XGROUP DELCONSUMER {pending} g new
    XGROUP SETID {stream} g {half} ; XREADGROUP GROUP g c COUNT 1 NOACK STREAMS {stream} >
    XREADGROUP GROUP g c COUNT 1 STREAMS {pending} {half}
    XPENDING {pending} g
    XPENDING {pending} g {half} + 10
    XGROUP CREATECONSUMER {pending} g idle ; XPENDING {pending} g - + 10 idle
    XGROUP CREATECONSUMER {pending} g idle ; XREADGROUP GROUP g idle STREAMS {pending} 0
    XAUTOCLAIM {pending} g c 0 {half} COUNT 1
    XAUTOCLAIM {pending} g c 99999999 0 COUNT 1
    COPY {pending} copy REPLACE => XDEL copy {half}-0 ; XDELEX copy DELREF IDS 1 7-0
    COPY {pending} copy REPLACE => XACKDEL copy g ACKED IDS 1 {half}-0
    COPY {pending} copy REPLACE => XTRIM copy MINID 5 ; XADD copy MINID 9 * f x
    XLEN {long_entry} ; XRANGE {long_entry} 1 1 ; XRANGE {long_entry} 3 3
    XADD {long_entry} * f x
"""
_SERVER = """
    MULTI ; SET key x ; EXEC ; MULTI ; DISCARD
    EVAL 'return redis.call("LLEN", KEYS[1])' 1 {list} ; EVAL_RO 'return redis.call("LLEN", KEYS[1])' 1 {list}
    EVAL 'return redis.call("EXISTS", KEYS[1])' 1 {string}
    SCRIPT LOAD 'return 1' ; EVALSHA {sha} 0 ; EVALSHA_RO {sha} 0 ; SCRIPT EXISTS {sha} ; SCRIPT FLUSH
    FUNCTION LOAD {library} ; FCALL f 0 ; FCALL_RO f 0 ; FUNCTION LIST ; FUNCTION DUMP ; FUNCTION DELETE l
    FUNCTION DUMP => FUNCTION RESTORE {reply} FLUSH ; FUNCTION STATS ; FUNCTION FLUSH
    PUBLISH channel x ; SPUBLISH channel x
    SUBSCRIBE c ; UNSUBSCRIBE c ; PSUBSCRIBE c* ; PUNSUBSCRIBE c* ; SSUBSCRIBE c ; SUNSUBSCRIBE c
    PUBSUB CHANNELS ; PUBSUB NUMSUB c ; PUBSUB NUMPAT ; PUBSUB SHARDCHANNELS ; PUBSUB SHARDNUMSUB c
    PING ; ECHO x ; TIME ; HELLO 2 ; READONLY ; READWRITE ; RESET
    SET key x ; WAIT 1 0 ; WAITAOF 1 1 0
    INFO everything
    ROLE
    CONFIG GET maxmemory ; CONFIG RESETSTAT
    SLOWLOG GET 1 ; SLOWLOG LEN ; SLOWLOG RESET ; LATENCY LATEST
"""
_LOGARITHMIC = """
    ZADD {zset} {half}.5 new{i} ; ZREM {zset} new{i}
    ZINCRBY {zset} 1000000 {member} ; ZINCRBY {zset} -1000000 {member}
    ZRANK {zset} {member} ; ZREVRANK {zset} {member}
    ZCOUNT {zset} 1 {half} ; ZLEXCOUNT {lex} - [{member}
    ZRANGE {zset} {half} {half} ; ZREVRANGE {zset} {half} {half} ; ZRANGESTORE result {zset} {half} {half}
    ZRANGEBYSCORE {zset} {half} +inf LIMIT 0 10 ; ZREVRANGEBYSCORE {zset} {half} -inf LIMIT 0 10
    ZRANGEBYLEX {lex} [{member} + LIMIT 0 10 ; ZREVRANGEBYLEX {lex} [{member} - LIMIT 0 10
    ZADD {zset} -1 a -2 b -3 c ; ZPOPMIN {zset} ; BZPOPMIN {zset} 1 ; ZMPOP 1 {zset} MIN
    ZADD {zset} 1e9 a 2e9 b 3e9 c ; ZPOPMAX {zset} ; BZPOPMAX {zset} 1 ; BZMPOP 1 1 {zset} MAX
    ZADD {zset} -1 a -2 b ; ZREMRANGEBYRANK {zset} 0 0 ; ZREMRANGEBYSCORE {zset} -inf -1
    ZADD {lex} 0 a ; ZREMRANGEBYLEX {lex} - [a
    GEOADD {geo} 50 50 new{i} ; ZREM {geo} new{i}
    GEOSEARCH {geo} FROMLONLAT 5 0 BYRADIUS 1 km ; GEOSEARCHSTORE result {geo} FROMLONLAT 5 0 BYBOX 1 1 km
    GEORADIUS {geo} 5 0 1 km ; GEORADIUS_RO {geo} 5 0 1 km
    GEORADIUSBYMEMBER {geo} {member} 1 km ; GEORADIUSBYMEMBER_RO {geo} {member} 1 km
    XACK {pending} g {half}-0 ; XCLAIM {pending} g c 0 {half}-0 FORCE
"""
# Redis calls GET, SET and PFCOUNT constant, and leaves out the bytes that they copy.
_LINEAR = """
    GET {string}
    SET key {value}
    COPY {string} key REPLACE
    DIGEST {string}
    DUMP {string}
    BITCOUNT {string}
    BITPOS {string} 0 ; BITOP NOT result {string}
    SET key x ; LCS {string} key LEN
    PFCOUNT {hll} missing ; PFMERGE result-hll {hll}
    LRANGE {list} 0 -1
    LINDEX {list} {half} ; LSET {list} {half} x
    LPOS {list} missing ; LINSERT {list} BEFORE missing x ; LREM {list} 0 missing
    COPY {list} copy REPLACE => LTRIM copy 0 0
    HGETALL {hash} ; HKEYS {hash} ; HVALS {hash}
    HGETALL {ttl_hash}
    SMEMBERS {set}
    SUNION {set} missing ; SINTER {set} {set} ; SDIFF {set} missing
    SUNIONSTORE result {set} missing
    COPY {set} copy REPLACE => SPOP copy {half}
    ZRANGE {zset} 0 -1 WITHSCORES
    COPY {zset} copy REPLACE => ZREMRANGEBYRANK copy 0 {half}
    XRANGE {stream} - +
    COPY {pending} copy REPLACE => XTRIM copy MAXLEN 1
    COPY {pending} copy REPLACE => XGROUP DELCONSUMER copy g c
    COPY {zset} key REPLACE ; COPY {hash} other REPLACE
    COPY {zset} copy REPLACE => DEL copy
    DUMP {list} ; DUMP {ttl_hash} ; DUMP {zset} ; DUMP {pending}
    DUMP {hash} => RESTORE key 0 {reply} REPLACE
    SELECT 4 ; EVAL 'for i = 1, ARGV[1] do redis.call("SET", ARGV[1] .. i, i) end' 0 {n} => FLUSHDB ; SELECT 0
"""
# Redis calls these linear in the size of the key if the path can have several matches.
_DOCUMENTS = """
    JSON.GET {document} ; JSON.MGET {document} $.*
    JSON.SET {document} $.number {i} ; JSON.MSET {document} $.number 1 ; JSON.MERGE {document} $.number 2
    JSON.NUMINCRBY {document} $.* 1 ; JSON.NUMMULTBY {document} $.* 1 ; JSON.CLEAR {document} $.number
    JSON.TOGGLE {document} $.* ; JSON.STRAPPEND {document} $.* '"x"' ; JSON.STRLEN {document} $.*
    JSON.TYPE {document} $.* ; JSON.OBJKEYS {document} $.* ; JSON.OBJLEN {document} $.* ; JSON.ARRLEN {document} $.*
    JSON.ARRAPPEND {document} $.* 1 2 ; JSON.DEL {document} $.*[-1] ; JSON.FORGET {document} $.*[-1]
    JSON.ARRINSERT {document} $.* 0 1 2 ; JSON.ARRPOP {document} $.* 0 ; JSON.ARRTRIM {document} $.* 1 -1
    JSON.ARRINDEX {document} $.* -1 ; JSON.RESP {document} ; JSON.DEBUG MEMORY {document}
"""
_LINEARITHMIC = """
    SORT {list} ALPHA LIMIT 0 10 ; SORT_RO {set} ALPHA LIMIT 0 10
    ZUNION 2 {zset} {lex}
    ZUNIONSTORE result 2 {zset} {lex}
    GEOSEARCH {geo} FROMLONLAT 5 0 BYRADIUS 9000 km ASC COUNT 10
"""
_LINEAR_IN_STORE = """
    KEYS *missing
    FLUSHALL
"""

ON_PARTS = [
    *(
        case
        for table in (_STRINGS, _KEYS, _LISTS, _HASHES, _SETS, _STREAMS)
        for case in redis_cases(Growth.CONSTANT, table)
    ),
    *redis_cases(Growth.LOGARITHMIC, _LOGARITHMIC),
]
"""The cases that use a small part of their keys."""
CASES = [
    *ON_PARTS,
    *redis_cases(Growth.CONSTANT, _SERVER),
    *redis_cases(Growth.LINEAR, _LINEAR),
    *redis_cases(Growth.LINEAR, _DOCUMENTS),
    *redis_cases(Growth.LINEARITHMIC, _LINEARITHMIC),
    *redis_cases(Growth.LINEAR, _LINEAR_IN_STORE, is_on_store=True),
]
CONSTANTS = {
    "sha": "e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
    "library": "#!lua name=l\nredis.register_function{function_name='f', callback=function() end, flags={'no-writes'}}",
}
"""Placeholders for arguments that are too long for the table."""
OMITTED = {
    "it uses neither keys nor the store": """
        ACL ASKING AUTH CLIENT CLUSTER COMMAND CONFIG|SET FUNCTION|KILL LATENCY MODULE MONITOR QUIT REPLCONF SCRIPT|KILL
        SENTINEL""",
    "only the cluster port serves it. Unlike Redis, it is known to scan all keys": """
        CLUSTER|COUNTKEYSINSLOT CLUSTER|GETKEYSINSLOT""",
    "it is another name of RESTORE": "RESTORE-ASKING",
    "it always fails": "DEBUG OBJECT|FREQ PSYNC SWAPDB",
    "it sends all keys, on a connection that it takes over": "SYNC",
}
"""The commands without a case, by reason. A command stands for its remaining subcommands too."""
