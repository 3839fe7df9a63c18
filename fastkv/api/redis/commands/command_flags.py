"""The flags, ACL categories and tips of each command, for COMMAND and ACL CAT. Execution does not depend on them.

Most follow from a command's declaration. The tables have the rest, with the values of Redis, because clients route by
them. A name in a table also stands for its subcommands, unless they have a row of their own.
"""

from __future__ import annotations

from collections.abc import Mapping

from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.key_specs import NO_KEYS
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.key_flags import declared_flags

CATEGORIES = (
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo", "stream",
    "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
)  # fmt: skip
FLAGS = (
    "write", "readonly", "denyoom", "admin", "pubsub", "noscript", "blocking", "loading", "stale", "skip_monitor",
    "skip_slowlog", "asking", "fast", "no_auth", "no_mandatory_keys", "no_async_loading", "no_multi", "movablekeys",
    "allow_busy",
)  # fmt: skip


def _names(text: str) -> frozenset[str]:
    return frozenset(text.split())


def _by_name(rows: Mapping[str, str]) -> dict[str, list[str]]:
    return {name: words.split() for words, names in rows.items() for name in names.split()}


FAST = _names("""
    append decr decrby delex delifeq digest get getbit bitfield_ro getdel getex getset incr incrby incrbyfloat mget
    setnx strlen dbsize exists expire expireat expiretime move persist pexpire pexpireat pexpiretime pttl renamenx touch
    ttl type unlink hdel hexists hexpire hexpireat hexpiretime hget hgetdel hgetex hincrby hincrbyfloat hlen hmget hmset
    hpersist hpexpire hpexpireat hpexpiretime hpttl hset hsetex hsetnx hstrlen httl llen lpop lpush lpushx rpop rpush
    rpushx sadd scard sismember smismember smove spop srem pfadd bzpopmax bzpopmin zadd zcard zcount zincrby zlexcount
    zmscore zpopmax zpopmin zrank zrem zrevrank zscore xack xackdel xadd xautoclaim xclaim xdel xdelex xlen xsetid
""")
"""The commands on keys that take constant or logarithmic time for each argument."""
NEVER_GROW = _names("""
    expire expireat getex hgetex hpersist move persist pexpire pexpireat rename renamenx smove xack xackdel xclaim
    xgroup|setid
""")
"""The commands that update or insert, but do not have the flag denyoom."""

USUAL_FLAGS = ["noscript", "loading", "stale"]
"""Those of a command that is not on keys, unless OTHER_FLAGS has it."""
OTHER_FLAGS = _by_name({
    "loading stale": "cluster|shards cluster|slots command info pubsub slowlog",
    "loading stale fast": "echo lastsave publish readonly readwrite select spublish time",
    "noscript loading stale fast": "role",
    "noscript loading stale fast allow_busy": "auth discard hello multi quit reset unwatch watch",
    "noscript loading stale skip_slowlog": "exec",
    "admin noscript loading stale": "acl|deluser acl|getuser acl|load acl|save acl|setuser client|kill client|list "
    "client|no-evict client|unblock config debug sentinel",
    "admin noscript loading stale allow_busy": "replconf",
    "admin noscript loading stale no_multi allow_busy": "shutdown",
    "admin noscript": "module|list",
    "admin noscript stale": "cluster|reset failover",
    "admin noscript stale no_async_loading": "replicaof slaveof",
    "admin noscript no_async_loading": "bgrewriteaof bgsave module",
    "admin noscript no_async_loading no_multi": "psync save sync",
    "admin stale": "cluster|count-failure-reports cluster|replicas cluster|slaves",
    "admin stale no_async_loading": "cluster",
    "stale": "cluster|countkeysinslot cluster|getkeysinslot cluster|info cluster|keyslot cluster|links cluster|myid "
    "cluster|myshardid cluster|nodes",
    "noscript": "function script",
    "noscript stale": "script|load",
    "noscript allow_busy": "function|kill function|stats script|kill",
    "write noscript": "function|delete function|flush",
    "write denyoom noscript": "function|load function|restore",
    "write": "migrate",
    "write fast": "swapdb",
    "blocking": "wait waitaof",
    "fast": "asking ping",
})  # fmt: skip

GROUP_CATEGORIES = {"generic": "keyspace", "sorted-set": "sortedset", "transactions": "transaction"}
"""The groups of COMMAND DOCS whose category has another name."""
OTHER_CATEGORIES = _by_name({
    "": "memory pubsub time",
    "connection": "asking client command readonly readwrite wait waitaof",
    "scripting": "script",
    "dangerous": "info",
    "admin dangerous": "lastsave role",
    "keyspace dangerous": "flushall flushdb keys migrate restore restore-asking swapdb",
    "set sortedset list dangerous": "sort sort_ro",
})  # fmt: skip
"""What a command has instead of its group's category."""

POLICIES = _by_name({
    "multi_shard": "mget",
    "multi_shard agg_sum": "del exists touch unlink",
    "multi_shard all_succeeded": "mset msetex",
    "all_shards": "keys",
    "all_shards agg_logical_and": "script|exists",
    "all_shards agg_min": "wait waitaof",
    "all_shards agg_sum": "dbsize",
    "all_shards all_succeeded": "flushall flushdb function|delete function|flush function|load function|restore ping",
    "all_shards one_succeeded": "function|kill script|kill",
    "all_shards special": "function|stats info randomkey",
    "all_nodes": "slowlog|get",
    "all_nodes agg_sum": "latency|reset slowlog|len",
    "all_nodes all_succeeded": "acl|deluser acl|save acl|setuser client|setinfo client|setname config|resetstat "
    "config|rewrite config|set script|flush script|load slowlog|reset",
    "all_nodes special": "latency",
    "special special": "scan",
})  # fmt: skip
"""Where a cluster client sends a command, and how it combines the replies."""
OUTPUTS = _by_name({
    "nondeterministic_output": "client|info client|list cluster|bumpepoch cluster|count-failure-reports "
    "cluster|getkeysinslot cluster|info cluster|links cluster|myshardid cluster|nodes cluster|replicas cluster|shards "
    "cluster|slaves cluster|slots dump function|stats hrandfield hscan info lastsave latency|doctor latency|graph "
    "latency|histogram latency|history latency|latest migrate object pttl randomkey scan slowlog|get slowlog|len spop "
    "srandmember sscan time ttl xadd xautoclaim xclaim xinfo|consumers xpending xtrim zrandmember zscan",
    "nondeterministic_output_order": "command command|docs command|info command|list function|list hgetall hkeys hvals "
    "keys module|list sdiff sinter smembers sunion",
    "": "command|count command|getkeys command|getkeysandflags",
})  # fmt: skip


def flags_of(command: Command) -> list[str]:
    """Return the flags of a command, in the order of Redis."""
    if _is_container(command):
        return []
    if command.name.endswith("|help"):
        return ["loading", "stale"]
    declared = {
        "admin": command.permission,
        "pubsub": command.topic == "pubsub",
        "blocking": command.engine and command.engine.timeout_at,
        "asking": command.name.endswith("-asking"),
        "no_auth": not command.requires_auth,
        "no_multi": command.no_multi,
        "movablekeys": command.keys.is_movable,
    }
    found = {*_flags_of_kind(command), *(flag for flag, applies in declared.items() if applies)}
    return sorted(found, key=FLAGS.index)


def _flags_of_kind(command: Command) -> list[str]:
    if (listed := _look_up(OTHER_FLAGS, command)) is not None:
        return listed
    if not command.in_engine:
        return USUAL_FLAGS
    if command.has(CommandTrait.RUNS_SCRIPT):       # whether it writes depends on the script
        return ["noscript", "stale", "skip_monitor", "no_mandatory_keys"] + ["readonly"] * (not command.writes)
    found = ["write" if command.writes else "readonly"]
    if command.name in FAST:
        found.append("fast")
    effects = " ".join(declared_flags(command)).split() if command.keys != NO_KEYS else ()
    if command.name not in NEVER_GROW and ("insert" in effects or "update" in effects):
        found.append("denyoom")
    return found


def categories_of(command: Command) -> list[str]:
    """Return the ACL categories of a command, in the order of Redis."""
    if _is_container(command):
        return ["slow"]
    group = command.engine.group if command.engine and command.topic == "server" else command.topic
    listed, flags = _look_up(OTHER_CATEGORIES, command), flags_of(command)
    found = {*flags, *([GROUP_CATEGORIES.get(group, group)] if listed is None else listed)}
    if "readonly" in flags and group != "scripting":
        found.add("read")
    if "admin" in flags:
        found.add("dangerous")
    if "fast" not in flags:
        found.add("slow")
    return [name for name in CATEGORIES if name in found]


def tips_of(command: Command) -> list[str]:
    """Return the hints for cluster clients and proxies."""
    if _is_container(command) or command.name.endswith("|help"):
        return []
    policies = zip(("request_policy", "response_policy"), _look_up(POLICIES, command) or (), strict=False)
    return [*(_look_up(OUTPUTS, command) or ()), *(f"{kind}:{policy}" for kind, policy in policies)]


def _is_container(command: Command) -> bool:
    return command.group and command.on_session is None


def _look_up(table: Mapping[str, list[str]], command: Command) -> list[str] | None:
    return table.get(command.name, table.get(command.name.partition("|")[0]))
