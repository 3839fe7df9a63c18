"""Marks the JSON documents that Redis has changed, in the target's script, until their values are copied (ADR 157).

A mark is a field of the state's hash, so it is written atomically with the position. A marked key may have an old value
or deadline, and may even be gone in Redis: whether JSON.DEL deletes an empty document depends on the module.
"""

from collections.abc import Sequence

MARK = b"mark_stale"
"""Not a Redis command: `mark_stale key [value]`. The value creates a missing key, which later commands may rename."""
MARK_IF_STALE = b"mark_if_stale"
"""Not a Redis command: `mark_if_stale key db other` marks `other` in database `db`, if `key` is marked."""
UNMARK = b"unmark_stale"
"""Not a Redis command: `unmark_stale key`."""
FIELD_PATTERN = b"stale *"

FUNCTIONS = """
local function on_mark(command, db, key, ...)
    redis.call('SELECT', home)
    local reply = redis.call(command, KEYS[1], 'stale ' .. db .. ' ' .. key, ...)
    redis.call('SELECT', selected)
    return reply
end

local function is_stale(key) return on_mark('HEXISTS', selected, key) == 1 end

local function mark_stale(key, value)
    on_mark('HSET', selected, key, '')
    if value and redis.call('EXISTS', key) == 0 then return redis.pcall('JSON.SET', key, '$', value) end
end

local function mark_if_stale(key, db, other)
    if is_stale(key) then on_mark('HSET', db, other, '') end
end

local function unmark_stale(key) on_mark('HDEL', selected, key) end

-- The command succeeded in Redis, so a marked document that is in its way had been deleted there.
local function retry_without_documents(reply, command)
    for i = 2, #command do
        if not (type(reply) == 'table' and reply.err and reply.err:find('^WRONGTYPE')) then break end
        if is_stale(command[i]) and redis.call('TYPE', command[i]).ok == 'ReJSON-RL' then
            redis.call('DEL', command[i])
            reply = redis.pcall(unpack(command))
        end
    end
    return reply
end
"""
"""For the target's script, in which `home` is the state's database, and `selected` the current one."""


def mark_changed(command: Sequence[bytes]) -> list[Sequence[bytes]]:
    """Return the marks for a command of a JSON module."""
    if command[0] == b"JSON.MSET":
        return [(MARK, key, value) for key, value in zip(command[1::3], command[3::3], strict=True)]
    if command[0] in (b"JSON.SET", b"JSON.MERGE"):
        return [(MARK, command[1], command[3])]
    return [(MARK, command[1])]


def parse_field(field: bytes) -> tuple[int, bytes]:
    """Return the database and the key of a mark."""
    _, db, key = field.split(b" ", 2)
    return int(db), key
