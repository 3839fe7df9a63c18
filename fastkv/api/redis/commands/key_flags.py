"""What each command does to its keys, in the terms of COMMAND GETKEYSANDFLAGS. Permissions do not depend on these."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import Command

READS, MODIFIES, OVERWRITES = "RO access", "RW access update", "OW update"
POPS = "RW access delete"
_COMMANDS_BY_FLAGS = {
    ("RO",): "exists hexists hlen hstrlen llen memory object scard sismember strlen touch type watch xlen zcard",
    (READS,): "xreadgroup",
    ("RW access",): "pfcount",
    ("RW insert",): "append hsetnx linsert lpush lpushx pfadd rpush rpushx sadd xgroup",
    ("RW update",): "expire expireat geoadd hexpire hexpireat hmset hpersist hpexpire hpexpireat hset hsetex lset "
    "persist pexpire pexpireat setrange xack xadd xclaim xgroup|setid xsetid zadd",
    ("RW update delete",): "xackdel",
    ("RW delete",): "delex hdel lrem ltrim srem xautoclaim xdel xdelex xgroup|delconsumer xgroup|destroy xtrim zrem "
    "zremrangebylex zremrangebyrank zremrangebyscore",
    ("RM delete",): "del delifeq unlink",
    (POPS,): "blmpop blpop brpop bzmpop bzpopmax bzpopmin getdel hgetdel lmpop lpop rpop spop zmpop zpopmax zpopmin",
    (OVERWRITES,): "mset msetex psetex restore restore-asking set setex",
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


def key_flags(command: Command, arguments: Sequence[bytes]) -> tuple[str, ...]:
    """Return the flags for a command with these arguments, in the form of FLAGS."""
    name, words = command.name, [each.lower() for each in arguments]
    if name == "set" and {b"get", b"ifeq", b"ifne", b"ifdeq", b"ifdne"}.intersection(words[3:]):
        return (MODIFIES,)
    if name == "bitfield" and {b"set", b"incrby"}.isdisjoint(words[2:]):
        return (READS,)
    of_subcommand = FLAGS.get(f"{name}|{words[1].decode('latin-1')}")
    return of_subcommand or FLAGS.get(name) or (MODIFIES if command.writes else READS,)
