"""The JSON commands that only read.

With JSONPath, a reply has an element for each match, which is null for a value of the wrong type. With a legacy path,
it is that of the first match.
"""

from collections.abc import Callable, Iterator
from itertools import islice

import orjson

from fastkv._core.redis.errors import SYNTAX, WRONG_TYPE, ReplyError
from fastkv._core.redis.json.call import NO_KEY, Call, Items, Reply, Status, no_match, path_at, wrong_type
from fastkv._core.redis.json.normalize import normalize
from fastkv._core.redis.json.output import Output
from fastkv._core.redis.json.path_syntax import Path
from fastkv._core.redis.json.paths import select
from fastkv._core.redis.json.text import NODE_BYTES, Text
from fastkv._core.redis.json.values import (
    ARRAY,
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


def _write_matches(text: Text, path: Path, out: Output, *, is_legacy: bool) -> bool:
    """Append the matches as JSON. Return False if a legacy path has none."""
    nodes = select(text, path.steps)
    if is_legacy:
        if node := nodes.first:
            out.copy(text.data, node[0], node[1])
        return node is not None
    out.write(b"[")
    for index, (start, end, _) in enumerate(nodes):
        out.write(b"," if index else b"")
        out.copy(text.data, start, end)
    out.write(b"]")
    return True


def _get_arguments(call: Call, arguments: list[bytes]) -> tuple[dict[str, bytes], list[Path]]:
    """Return the options and the paths of JSON.GET."""
    options, paths, positions = {}, [], iter(range(1, len(arguments)))
    for at in positions:
        call.budget.spend(4)
        if (word := arguments[at].lower()) in (b"indent", b"newline", b"space"):
            if next(positions, None) is None:
                raise ReplyError(b"ERR wrong number of arguments for 'json.get' command")
            options[word.decode()] = arguments[at + 1]
        elif word != b"noescape":
            paths.append(path_at(call, arguments, at))
            call.budget.hold(NODE_BYTES * len(word))
    return options, paths


def get(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.GET. With several paths, the reply is an object that has each of them as a name."""
    options, paths = _get_arguments(call, arguments)
    if (text := call.read(arguments[0])) is None:
        return None
    is_legacy, is_object = all(path.is_legacy for path in paths), len(paths) > 1
    out = Output(call.budget)
    written: set[bytes] = set()
    for path in paths or [path_at(call, [], 0)]:
        call.budget.spend(2)
        if path.text in written:
            continue
        if is_object:
            out.write(b"%b%b:" % (b"," if written else b"{", orjson.dumps(path.text.decode())))
        written.add(path.text)
        if not _write_matches(text, path, out, is_legacy=is_legacy):
            raise no_match(path, as_given=is_object)
    out.write(b"}" if is_object else b"")
    if options:
        compact = Text(out.take(), call.budget)
        format_value(compact, compact.root, Layout(**options), out)
    return out.take()


def mget(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.MGET."""
    path, replies = path_at(call, arguments, len(arguments) - 1), []
    out = Output(call.budget)
    for key in arguments[:-1]:
        held_bytes = call.budget.held_bytes
        try:
            text = call.read(key)
        except ReplyError as error:
            if error.text != WRONG_TYPE:
                raise
            text = None
        reply = out.take() if text and _write_matches(text, path, out, is_legacy=path.is_legacy) else None
        replies.append(reply)
        call.budget.held_bytes = held_bytes
        call.budget.hold(NODE_BYTES + len(reply or b""))
    return replies


def type_of(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.TYPE."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    reply: Reply = None
    if text is not None:
        nodes = select(text, path.steps)
        names = (type_name(text, node) for node in nodes)
        reply = next(names, None) if path.is_legacy else Items(len(nodes), names)
    return [reply] if call.protocol == 3 else reply


def _each(text: Text, path: Path, kind: int, read: Callable[[Text, Node], Reply]) -> Items:
    nodes = select(text, path.steps)
    return Items(len(nodes), (read(text, node) if text.data[node[0]] == kind else None for node in nodes))


def _first(text: Text, path: Path, kind: int, name: bytes) -> Node | None:
    """Return the first match. Raises ReplyError if it is not of this kind, whose name is given."""
    node = select(text, path.steps).first
    if node and text.data[node[0]] != kind:
        raise wrong_type(name, type_name(text, node))
    return node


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
    return len(decode(text, node))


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
    if not path.is_legacy:
        return _each(text, path, ARRAY, Text.count)
    node = select(text, path.steps).first
    if node is None or text.data[node[0]] != ARRAY:
        raise no_match(path, b"not an array" if node else b"", as_given=True)
    return text.count(node)


def objlen(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.OBJLEN."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    if text is None:
        return _missing(path, no_match(path, b"not an object"))
    if not path.is_legacy:
        return _each(text, path, OBJECT, Text.count)
    node = _first(text, path, OBJECT, b"object")
    return node and text.count(node)


def _names(text: Text, node: Node) -> Items:
    return Items(text.count(node), (name_of(text, field) for field in text.items(node)))


def objkeys(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.OBJKEYS."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    if text is None:
        return _missing(path, ReplyError(NO_KEY))
    if not path.is_legacy:
        return _each(text, path, OBJECT, _names)
    node = select(text, path.steps).first
    if node and text.data[node[0]] != OBJECT:
        raise no_match(path, b"not an object")
    return node and _names(text, node)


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
    kind = text.data[node[0]]
    if kind in (OBJECT, ARRAY):
        return Items(1 + text.count(node) * (2 if kind == OBJECT else 1), _resp_parts(text, node, kind))
    value = decode(text, node)
    return Status(source_of(text, node)) if isinstance(value, bool) else value


def _resp_parts(text: Text, node: Node, kind: int) -> Iterator[Reply]:
    yield Status([kind])
    for item in text.items(node):
        if kind == OBJECT:
            yield name_of(text, item)
        yield _as_resp(text, item)


def _first_or_all(text: Text, path: Path, read: Callable[[Text, Node], Reply]) -> Reply:
    nodes = select(text, path.steps)
    if not path.is_legacy:
        return Items(len(nodes), (read(text, node) for node in nodes))
    if nodes.first is None:
        raise no_match(path)
    return read(text, nodes.first)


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
