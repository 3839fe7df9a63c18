"""The commands, in the notation of `bench.growth`. `inputs.py` explains the placeholders.

`{i}` numbers the executions in one pipeline, each of which has its own setup.
"""

from bench.growth.cases import Growth, redis_cases
from bench.growth.redis_cases import ON_PARTS

# These come first, because later cases leave keys behind.
_KEYS = """
    EXISTS {keys} => KEYS *
    EXISTS {keys} => KEYS *123*
    EXISTS {keys} => KEYS key:*[0-4]7?
    EXISTS {keys} => SCAN 0 COUNT 1000
    EXISTS {keys} => SCAN 0 MATCH *123* COUNT 10000 TYPE string
    EXISTS {keys} => RANDOMKEY
    EXISTS {other_db} => SELECT 1 ; KEYS *123* ; SELECT 0
    MGET {old_keys}
    EXISTS {old_keys}
    TOUCH {old_keys}
    WATCH {old_keys} ; UNWATCH
    DEL {new_keys} => MSET {new_pairs}
    DEL {new_keys} => MSETNX {new_pairs}
    DEL {new_keys} => MSETEX {tenth} {new_pairs} EX 9000
    MSET {new_pairs} => DEL {new_keys}
    MSET {new_pairs} => UNLINK {new_keys}
    SELECT 2 ; MSET {new_pairs} => FLUSHDB ; SELECT 0
"""
_STRINGS = """
    GET {bits_a}
    GETRANGE {bits_a} 1 -2
    BITCOUNT {bits_a}
    BITPOS {zeros_a} 1
    BITOP AND result {bits_a} {bits_b}
    BITOP XOR result {bits_a} {bits_b} {zeros_a}
    BITOP NOT result {bits_a}
    BITFIELD_RO {bits_a} {bit_fields}
    LCS {text_a} {text_b} IDX
    DEL result{i} => PFADD result{i} {new}
    PFCOUNT {sketches}
    PFCOUNT {hll}
    DEL result{i} => PFMERGE result{i} {sketches}
"""
_LISTS = """
    LRANGE {list_a} 0 -1
    EVAL 'return redis.call("LRANGE", KEYS[1], 0, -1)' 1 {list_a}
    LPOS {list_a} {last}
    LPOS {list_a} missing RANK -1
    LINSERT {list_a} BEFORE missing x
    LREM {list_a} 0 missing
    DEL result{i} => RPUSH result{i} {new}
    DEL result{i} => LPUSH result{i} {new}
    COPY {list_a} copy{i} REPLACE => LPOP copy{i} {tenth}
    COPY {list_a} copy{i} REPLACE => RPOP copy{i} {tenth}
    COPY {list_a} copy{i} REPLACE => LTRIM copy{i} 0 {tenth}
    SORT_RO {list_a} ALPHA
    SORT_RO {numbers_a} DESC
    SORT_RO {numbers_a} LIMIT 0 10
    SORT {list_a} ALPHA STORE result
    EXISTS {keys} => SORT_RO {list_few} BY key:* GET key:*
"""
_HASHES = """
    HGETALL {hash_a}
    HKEYS {hash_a}
    HVALS {hash_a}
    HMGET {hash_a} {old}
    HSCAN {hash_a} 0 COUNT 1000
    HRANDFIELD {hash_a} {tenth} WITHVALUES
    HTTL {hash_a} FIELDS {tenth} {old}
    DEL result{i} => HSET result{i} {new_fields}
    COPY {hash_a} copy{i} REPLACE => HSET copy{i} {new_fields}
    COPY {hash_a} copy{i} REPLACE => HDEL copy{i} {old}
    COPY {hash_a} copy{i} REPLACE => HGETDEL copy{i} FIELDS {tenth} {old}
    COPY {hash_a} copy{i} REPLACE => HEXPIRE copy{i} 9000 FIELDS {tenth} {old}
"""
_SETS = """
    SMEMBERS {set_a}
    SMISMEMBER {set_a} {old}
    SSCAN {set_a} 0 COUNT 1000
    SSCAN {set_a} 0 MATCH *123* COUNT 1000
    SRANDMEMBER {set_a} {tenth}
    SRANDMEMBER {set_a} -{tenth}
    SINTER {set_a} {set_b}
    SINTER {set_a} {set_few}
    SINTERCARD 2 {set_a} {set_b}
    SINTERCARD 3 {set_a} {set_b} {set_few}
    SINTERSTORE result {set_a} {set_b}
    SUNION {set_a} {set_b}
    SUNION {set_few} {set_a}
    SUNIONSTORE result {set_a} {set_b}
    SDIFF {set_a} {set_b}
    SDIFF {set_a} {set_few}
    SDIFF {set_few} {set_b}
    SDIFFSTORE result {set_a} {set_b}
    DEL result{i} => SADD result{i} {new}
    COPY {set_a} copy{i} REPLACE => SADD copy{i} {new}
    COPY {set_a} copy{i} REPLACE => SREM copy{i} {old}
    COPY {set_a} copy{i} REPLACE => SPOP copy{i} {tenth}
    COPY {set_a} copy{i} REPLACE => SPOP copy{i} {most}
"""
_SORTED_SETS = """
    ZRANGE {zset_a} 0 -1
    ZREVRANGE {zset_a} 0 -1 WITHSCORES
    ZRANGEBYLEX {lex_a} - +
    ZRANGESTORE result {zset_a} 0 -1
    ZMSCORE {zset_a} {old}
    ZSCAN {zset_a} 0 COUNT 1000
    ZRANDMEMBER {zset_a} {tenth} WITHSCORES
    ZINTER 2 {zset_a} {zset_b} WITHSCORES
    ZINTER 2 {zset_a} {set_few}
    ZINTERCARD 2 {zset_a} {zset_b}
    ZINTERSTORE result 2 {zset_a} {zset_b}
    ZUNION 2 {zset_a} {zset_b}
    ZUNIONSTORE result 2 {zset_a} {zset_b} WEIGHTS 1 2
    ZDIFF 2 {zset_a} {zset_b}
    ZDIFFSTORE result 2 {zset_a} {zset_few}
    DEL result{i} => ZADD result{i} {new_scores}
    COPY {zset_a} copy{i} REPLACE => ZADD copy{i} {new_scores}
    COPY {zset_a} copy{i} REPLACE => ZADD copy{i} {old_scores}
    COPY {zset_a} copy{i} REPLACE => ZREM copy{i} {old}
    COPY {zset_a} copy{i} REPLACE => ZPOPMIN copy{i} {tenth}
    COPY {zset_a} copy{i} REPLACE => ZREMRANGEBYRANK copy{i} 0 {tenth}
    COPY {zset_a} copy{i} REPLACE => ZREMRANGEBYRANK copy{i} 0 {most}
    DEL result{i} => GEOADD result{i} {new_points}
    GEOPOS {geo_a} {old}
    GEOHASH {geo_a} {old}
    GEOSEARCH {geo_a} FROMLONLAT 5 45 BYRADIUS 300 km
    GEOSEARCH {geo_a} FROMLONLAT 5 45 BYBOX 400 400 km ASC WITHDIST WITHCOORD
    GEOSEARCH {geo_a} FROMLONLAT 5 45 BYRADIUS 300 km COUNT 10
    GEOSEARCHSTORE result {geo_a} FROMLONLAT 5 45 BYRADIUS 300 km
"""
_STREAMS = """
    XRANGE {stream_a} - +
    XREVRANGE {stream_a} + -
    XREAD STREAMS {stream_a} 0
    XINFO STREAM {delivered_a} FULL COUNT {tenth}
    XPENDING {delivered_a} g - + {tenth}
    XADD result-stream * {new_fields}
    COPY {stream_a} copy{i} REPLACE => XREADGROUP GROUP g c COUNT {tenth} STREAMS copy{i} >
    COPY {stream_a} copy{i} REPLACE => XDEL copy{i} {ids}
    COPY {stream_a} copy{i} REPLACE => XTRIM copy{i} MAXLEN {tenth}
    COPY {delivered_a} copy{i} REPLACE => XREADGROUP GROUP g c COUNT {tenth} STREAMS copy{i} 0
    COPY {delivered_a} copy{i} REPLACE => XACK copy{i} g {ids}
    COPY {delivered_a} copy{i} REPLACE => XCLAIM copy{i} g other 0 {ids}
    COPY {delivered_a} copy{i} REPLACE => XAUTOCLAIM copy{i} g other 0 0 COUNT {tenth}
    COPY {delivered_a} copy{i} REPLACE => XGROUP DELCONSUMER copy{i} g c
    COPY {delivered_a} copy{i} REPLACE => XGROUP DESTROY copy{i} g
"""
_EACH_TYPE = """
    DEL copy{i} => COPY {KEY} copy{i}
    COPY {KEY} copy{i} REPLACE => DEL copy{i}
    DUMP {KEY}
    DEL copy{i} ; DUMP {KEY} => RESTORE copy{i} 0 {reply}
"""
_TYPES = "".join(_EACH_TYPE.rstrip().replace("KEY", f"{name}_a") for name in ("list", "hash", "set", "zset", "stream"))
_LAST = """
    MSET {new_pairs} => FLUSHALL
"""

NOT_IN_VALKEY = ("DELEX", "DIGEST", "XDELEX", "XACKDEL", "JSON.")
"""The starts of the commands that Valkey 9.1 lacks. `bench.cluster.documents` compares JSON with Kvrocks."""
PARTS = [case for case in ON_PARTS if not any(step.operation.startswith(NOT_IN_VALKEY) for step in case.steps)]
"""The commands whose cost should not depend on the size of their keys. They are measured with the first shape only."""
WHOLE = [
    case
    for table in (_KEYS, _STRINGS, _LISTS, _HASHES, _SETS, _SORTED_SETS, _STREAMS, _TYPES)
    for case in redis_cases(Growth.LINEAR, table)
]
CASES = [*WHOLE, *PARTS, *redis_cases(Growth.LINEAR, _LAST)]
