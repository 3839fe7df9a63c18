"""Creates or compares many small collections in one request, because a transaction for each is slow."""

from collections.abc import Sequence
from concurrent.futures import Future

from fastkv.import_export.collections.collection_commands import add_command, has_deadlines
from fastkv.import_export.records import Entry
from fastkv.import_export.redis.resp_client import RespClient
from fastkv.wire.resp import encode_arguments

NO_DEADLINE, NEW, DIFFERENT = -1, -2, -3
"""The results for a collection. Any other is the TTL, in milliseconds, of a stored key with the same elements."""

SCRIPT = """
local words, call = ARGV, redis.pcall
local readers = {
    RPUSH = {'LLEN', 1, 'LRANGE', 0, -1}, SADD = {'SCARD', 1, 'SMEMBERS'},
    HSET = {'HLEN', 2, 'HGETALL'}, ZADD = {'ZCARD', 2, 'ZRANGE', 0, -1, 'WITHSCORES'},
}

local function is_stored(name, key, first, last)
    local reader = readers[name]
    local width = reader[2]
    if call(reader[1], key) ~= (last - first + 1) / width then return false end
    local cells, stored = call(reader[3], key, unpack(reader, 4)), {}
    for i = 1, #cells, width do stored[cells[i]] = cells[i + width - 1] end
    for at = first, last, width do
        local element, is_same = words[at]
        if name == 'RPUSH' then
            is_same = cells[at - first + 1] == element
        elseif name == 'ZADD' then
            element = words[at + 1]
            is_same = stored[element] and tonumber(stored[element]) == tonumber(words[at])
        else
            is_same = stored[element] == words[at + width - 1]
        end
        if is_same and name == 'HSET' then
            is_same = redis.call('HPTTL', key, 'FIELDS', 1, element)[1] < 0
        end
        if not is_same then return false end
        stored[element] = nil       -- a repeated element must not hide a missing one
    end
    return true
end

local results, at, writes = {}, 2, words[1] == 'write'
while at <= #words do
    local last, ttl, name, key = at + 1 + words[at], words[at + 1], words[at + 2], words[at + 3]
    local result = redis.call('PTTL', key)
    if result ~= -2 then
        if not is_stored(name, key, at + 4, last) then result = -3 end
    elseif writes and type(call(unpack(words, at + 2, last))) == 'table' then
        result = -3
    elseif writes and ttl ~= '' then
        redis.call('PEXPIRE', key, ttl)
    end
    results[#results + 1], at = result, last + 1
end
return results
"""
"""It never changes an existing key, which may have a lease, so it can be resent."""


def is_small(entry: Entry) -> bool:
    """Return whether an entry is a collection that one command creates."""
    if entry.elements is None or entry.type in ("stream", "json") or entry.elements.chunk_count != 1:
        return False
    return not has_deadlines(*entry.elements.chunks())


def create_missing(
    client: RespClient, db: int, entries: Sequence[tuple[Entry, float | None]], *, dry_run: bool
) -> Future[list[int]]:
    """Start to create the collections whose keys are missing, each with its TTL in seconds.

    The future has a result for each, or raises ReplyError if the cluster refuses the request.
    """
    words = [b"compare" if dry_run else b"write"]
    for entry, left_s in entries:
        assert entry.elements is not None
        add = add_command(entry.type, entry.key, *entry.elements.chunks())
        words += (b"%d" % len(add), b"" if left_s is None else b"%d" % max(1, round(left_s * 1000)), *add)
    arguments = encode_arguments(words)
    return client.threads.submit(client.run, db, lambda to: to.call("EVAL", SCRIPT, 0, arguments), writes=not dry_run)
