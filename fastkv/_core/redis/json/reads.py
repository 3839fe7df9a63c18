"""The JSON commands that only read.

With JSONPath, a reply has an element for each match, which is null for a value of the wrong type. With a legacy path,
it is that of the first match.
"""

from collections.abc import Callable
from itertools import islice

import orjson

from fastkv._core.redis.errors import SYNTAX, WRONG_TYPE, ReplyError
from fastkv._core.redis.json.call import NO_KEY, Call, Reply, Status, no_match, path_at, wrong_type
from fastkv._core.redis.json.normalize import normalize
from fastkv._core.redis.json.path_syntax import Path
from fastkv._core.redis.json.paths import select
from fastkv._core.redis.json.text import Text
from fastkv._core.redis.json.values import (
    ARRAY,
    NODE_BYTES,
    OBJECT,
    STRING,
    Layout,
    Node,
    are_equal,
    decode,
    format_value,
    name_of,
    source_of,
    type_name,
)

DEBUG_HELP = [b"MEMORY <key> [path] - the size of each value's text", b"HELP - this message"]


def _matches_as_json(text: Text, path: Path, *, is_legacy: bool) -> bytes | None:
    nodes = select(text, path.steps)
    if is_legacy:
        return source_of(text, nodes[0]) if nodes else None
    return b"[%b]" % b",".join([source_of(text, node) for node in nodes])


def get(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.GET."""
    options, paths, positions = {}, {}, iter(range(1, len(arguments)))
    for at in positions:
        if (word := arguments[at].lower()) in (b"indent", b"newline", b"space"):
            if next(positions, None) is None:
                raise ReplyError(b"ERR wrong number of arguments for 'json.get' command")
            options[word.decode()] = arguments[at + 1]
        elif word != b"noescape":
            call.budget.hold(NODE_BYTES * len(word))
            paths[at] = path_at(call, arguments, at)
    if (text := call.read(arguments[0])) is None:
        return None
    is_legacy, found = all(path.is_legacy for path in paths.values()), {}
    for path in paths.values() or [path_at(call, [], 0)]:
        if (matches := _matches_as_json(text, path, is_legacy=is_legacy)) is None:
            raise no_match(path, as_given=len(paths) > 1)
        found[path.text] = matches
    if len(paths) > 1:
        reply = b"{%b}" % b",".join(b"%b:%b" % (orjson.dumps(name.decode()), each) for name, each in found.items())
    else:
        (reply,) = found.values()
    if not options:
        return reply
    compact, out = Text(reply, call.budget), bytearray()
    format_value(compact, compact.root, Layout(**options), out)
    return bytes(out)


def mget(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.MGET."""
    path, replies = path_at(call, arguments, len(arguments) - 1), []
    for key in arguments[:-1]:
        held_bytes = call.budget.held_bytes
        try:
            text = call.read(key)
        except ReplyError as error:
            if error.text != WRONG_TYPE:
                raise
            text = None
        replies.append(reply := text and _matches_as_json(text, path, is_legacy=path.is_legacy))
        call.budget.held_bytes = held_bytes
        call.budget.hold(NODE_BYTES + len(reply or b""))
    return replies


def type_of(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.TYPE."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    reply: Reply = None
    if text is not None:
        names = [type_name(text, node) for node in select(text, path.steps)]
        reply = next(iter(names), None) if path.is_legacy else names
    return [reply] if call.protocol == 3 else reply


def _each(text: Text, path: Path, kind: int, read: Callable[[Text, Node], Reply]) -> list[Reply]:
    return [read(text, node) if text.data[node[0]] == kind else None for node in select(text, path.steps)]


def _first(text: Text, path: Path, kind: int, name: bytes) -> Node | None:
    """Return the first match. Raises ReplyError if it is not of this kind, whose name is given."""
    nodes = select(text, path.steps)
    if nodes and text.data[nodes[0][0]] != kind:
        raise wrong_type(name, type_name(text, nodes[0]))
    return nodes[0] if nodes else None


def _each_or_first(text: Text, path: Path, kind: int, name: bytes, read: Callable[[Text, Node], Reply]) -> Reply:
    """Read each match, or the first one of a legacy path. Raises ReplyError if a legacy path has none."""
    if not path.is_legacy:
        return _each(text, path, kind, read)
    if (node := _first(text, path, kind, name)) is None:
        raise no_match(path)
    return read(text, node)


def string_length(text: Text, node: Node) -> int:
    """Return the number of bytes that a string has in UTF-8."""
    if text.data.find(b"\\", node[0], node[1]) < 0:
        return node[1] - node[0] - 2
    return len(decode(text, node).encode())


def strlen(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.STRLEN."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    if text is None:
        return _missing(path, ReplyError(NO_KEY))
    return _each_or_first(text, path, STRING, b"string", string_length)


def _missing(path: Path, error: ReplyError) -> Reply:
    if not path.is_legacy:
        raise error
    return None


def arrlen(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.ARRLEN."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    if text is None:
        return _missing(path, ReplyError(NO_KEY))
    lengths = _each(text, path, ARRAY, Text.count)
    if path.is_legacy and (not lengths or lengths[0] is None):
        raise no_match(path, b"not an array" if lengths else b"", as_given=True)
    return lengths[0] if path.is_legacy else lengths


def objlen(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.OBJLEN."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    if text is None:
        return _missing(path, no_match(path, b"not an object"))
    if not path.is_legacy:
        return _each(text, path, OBJECT, Text.count)
    node = _first(text, path, OBJECT, b"object")
    return node and text.count(node)


def objkeys(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.OBJKEYS."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    if text is None:
        return _missing(path, ReplyError(NO_KEY))
    names = _each(text, path, OBJECT, lambda text, node: [name_of(text, field) for field in text.items(node)])
    if path.is_legacy and names[:1] == [None]:
        raise no_match(path, b"not an object")
    return next(iter(names), None) if path.is_legacy else names


def arrindex(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.ARRINDEX."""
    if len(arguments) > 5:
        raise ReplyError(b"ERR wrong number of arguments for 'json.arrindex' command")
    path, wanted = path_at(call, arguments, 1), Text(normalize(arguments[2], call.budget), call.budget)
    start, stop, *_ = *map(call.integer, arguments[3:]), 0, 0

    def find(text: Text, array: Node) -> int:
        count = text.count(array)
        first = max(0, count + start if start < 0 else min(start, count - 1))
        items = islice(enumerate(text.items(array)), first, max(0, count + stop) if stop <= 0 else stop)
        return next((index for index, item in items if are_equal(text, item, wanted, wanted.root)), -1)

    if (text := call.read(arguments[0])) is None:
        raise no_match(path, as_given=True)
    return _each_or_first(text, path, ARRAY, b"array", find)


def _as_resp(text: Text, node: Node) -> Reply:
    text.budget.spend(10)
    text.budget.hold(NODE_BYTES)
    kind = text.data[node[0]]
    if kind not in (OBJECT, ARRAY):
        value = decode(text, node)
        if isinstance(value, bool):
            return Status(source_of(text, node))
        return value.encode() if isinstance(value, str) else value
    parts: list[Reply] = [Status([kind])]
    for item in text.items(node):
        parts += [name_of(text, item), _as_resp(text, item)] if kind == OBJECT else [_as_resp(text, item)]
    return parts


def _first_or_all(text: Text, path: Path, read: Callable[[Text, Node], Reply]) -> Reply:
    nodes = select(text, path.steps)
    if path.is_legacy and not nodes:
        raise no_match(path)
    return read(text, nodes[0]) if path.is_legacy else [read(text, node) for node in nodes]


def resp(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.RESP."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    return text and _first_or_all(text, path, _as_resp)


def debug(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.DEBUG."""
    subcommand = arguments[0].lower()
    if subcommand == b"help":
        return DEBUG_HELP
    if subcommand != b"memory":
        raise ReplyError(b"ERR unknown subcommand - try `JSON.DEBUG HELP`")
    if len(arguments) == 1:
        raise ReplyError(SYNTAX)
    path, text = path_at(call, arguments, 2), call.read(arguments[1])
    if text is None:
        return 0 if path.is_legacy else []
    return _first_or_all(text, path, lambda text, node: node[1] - node[0])
