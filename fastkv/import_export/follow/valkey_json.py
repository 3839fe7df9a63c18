"""Repeats the writes of valkey-json, where the same command has another effect in Redis and fastkv."""

import re
from collections.abc import Sequence

FUNCTIONS = """
local function json_delete(key, path)
    local kind, deadline = redis.pcall('JSON.TYPE', key), redis.call('PEXPIRETIME', key)
    local reply = redis.pcall('JSON.DEL', key, path)
    if kind and redis.call('EXISTS', key) == 0 then
        redis.call('JSON.SET', key, '$', kind == 'array' and '[]' or '{}')
        if deadline > 0 then redis.call('PEXPIREAT', key, string.format('%.0f', deadline)) end
    end
    return reply
end

local function json_clear(key, path)
    local kinds, cleared = redis.pcall('JSON.TYPE', key, path) or {}, {string = '""', boolean = 'false'}
    for _, kind in ipairs(kinds) do
        if cleared[kind] ~= cleared[kinds[1]] then return {err = 'ERR valkey-json has cleared several types'} end
    end
    if cleared[kinds[1]] then return redis.pcall('JSON.SET', key, path, cleared[kinds[1]]) end
    return redis.pcall('JSON.CLEAR', key, path)
end

local function json_set(key, parent, path, ...)
    local objects, fields = 0, #(redis.pcall('JSON.TYPE', key, path) or {})
    for _, kind in ipairs(redis.pcall('JSON.TYPE', key, parent) or {}) do
        if kind == 'object' then objects = objects + 1 end
    end
    if 0 < fields and fields < objects then return {err = 'ERR valkey-json has added a field through a wildcard'} end
    return redis.pcall('JSON.SET', key, path, ...)
end
"""
"""For the target's script. valkey-json keeps a document that becomes empty, also clears strings and booleans, and adds
a field to every object that a path matches. What cannot be repeated is an error, which stops the import."""

_FIELD_OF_SEVERAL = re.compile(rb"""(.*[*?:,].*?)(?:\.[^.*\[\]]+|\[(?:'[^']*'|"[^"]*")\])""", re.DOTALL)
_LONGEST_PATH = 1024


def _as_json_path(path: bytes) -> bytes:
    if path[:2] in (b"$", b"$.", b"$[", b"."):
        return b"$" if path == b"." else path
    return b"$" + path if path.startswith((b".", b"[")) else b"$." + path


def _set(key: bytes, path: bytes, *rest: bytes) -> Sequence[bytes]:
    path = _as_json_path(path)
    found = b".." not in path and len(path) <= _LONGEST_PATH and _FIELD_OF_SEVERAL.fullmatch(path)
    return (b"json_set", key, found[1], path, *rest) if found else (b"JSON.SET", key, path, *rest)


def rewrite(command: Sequence[bytes]) -> list[Sequence[bytes]]:
    """Return the commands, or calls of FUNCTIONS, with the effect of one of valkey-json's."""
    name, key, path, *rest = *command, b"$"
    match name.upper():
        case b"JSON.DEL" | b"JSON.FORGET" if _as_json_path(path) != b"$":
            return [(b"json_delete", key, path)]
        case b"JSON.CLEAR":
            return [(b"json_clear", key, _as_json_path(path))]
        case b"JSON.SET":
            return [_set(*command[1:])]
        case b"JSON.MSET":
            return [_set(*command[at : at + 3]) for at in range(1, len(command) - 2, 3)]
        case b"JSON.ARRTRIM":       # its negative positions are before the start
            start, stop = max(0, int(rest[0])), int(rest[1])
            return [(name, key, path, *(b"%d" % each for each in ((start, stop) if stop >= 0 else (1, 0))))]
    return [command]
