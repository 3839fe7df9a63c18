"""What each command does to its keys, as COMMAND reports it. Permissions do not depend on these."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import Command

READS, MODIFIES, OVERWRITES = "RO access", "RW access update", "OW update"
POPS = "RW access delete"
VARIES = f"{MODIFIES} variable_flags"
_COMMANDS_BY_FLAGS = {
    ("RO",): "exists hexists hlen hstrlen llen memory object scard sismember strlen touch type watch xlen zcard",
    ("not_key",): "spublish ssubscribe sunsubscribe",
    (READS,): "xreadgroup",
    ("RW access",): "pfcount",
    (VARIES,): "bitfield set",
    ("RW insert",): "append hsetnx linsert lpush lpushx pfadd rpush rpushx sadd xgroup",
    ("RW update",): "expire expireat geoadd hexpire hexpireat hmset hpersist hpexpire hpexpireat hset hsetex lset "
    "persist pexpire pexpireat setrange xack xadd xclaim xgroup|setid xsetid zadd",
    ("RW update delete",): "xackdel",
    ("RW delete",): "hdel lrem ltrim srem xautoclaim xdel xdelex xgroup|delconsumer xgroup|destroy xtrim zrem "
    "zremrangebylex zremrangebyrank zremrangebyscore",
    ("RW delete variable_flags",): "delex",
    ("RM delete",): "del delifeq unlink",
    (POPS,): "blmpop blpop brpop bzmpop bzpopmax bzpopmin getdel hgetdel lmpop lpop rpop spop zmpop zpopmax zpopmin",
    (OVERWRITES,): "mset msetex psetex restore restore-asking setex",
    ("OW insert",): "msetnx setnx",
    (OVERWRITES, READS): "bitop geosearchstore sdiffstore sinterstore sunionstore zdiffstore zinterstore zrangestore "
    "zunionstore",
    (READS, OVERWRITES): "copy georadius georadiusbymember sort",
    (POPS, "RW insert"): "blmove brpoplpush lmove rpoplpush smove",
    (POPS, OVERWRITES): "rename",
    (POPS, "OW insert"): "renamenx",
    ("RW access insert", READS): "pfmerge",
}
FLAGS = {name: flags for flags, names in _COMMANDS_BY_FLAGS.items() for name in names.split()}
"""The flags of the first key and, if they differ, of the others. Any other command has READS or MODIFIES."""


def declared_flags(command: Command) -> tuple[str, ...]:
    """Return the flags for a command with any arguments, in the form of FLAGS."""
    listed = FLAGS.get(command.name) or FLAGS.get(command.name.partition("|")[0])
    return listed or (MODIFIES if command.writes else READS,)


def key_flags(command: Command, arguments: Sequence[bytes]) -> tuple[str, ...]:
    """Return the flags for a command with these arguments, in the form of FLAGS."""
    words = [each.lower() for each in arguments] if command.name in ("set", "bitfield") else arguments
    if command.name == "set":
        return (OVERWRITES if {b"get", b"ifeq", b"ifne", b"ifdeq", b"ifdne"}.isdisjoint(words[3:]) else MODIFIES,)
    if command.name == "bitfield":
        return (READS if {b"set", b"incrby"}.isdisjoint(words[2:]) else MODIFIES,)
    if command.name == "delex":
        return ("RM delete" if len(words) == 2 else "RW delete",)
    return declared_flags(command)
