"""The JSON commands that write. Each computes splices of the old text, and stores the result once.

With JSONPath, most reply with an element for each match, which is null for a value of the wrong type. With a legacy
path, they change all matches too, but reply for the last.
"""

import math
import operator
from collections.abc import Callable, Container
from typing import Any

import orjson

from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.json import values
from fastkv._core.redis.json.call import OK, Call, Reply, no_match, path_at, require, wrong_type
from fastkv._core.redis.json.normalize import TOO_DEEP, normalize
from fastkv._core.redis.json.output import Output, Splices
from fastkv._core.redis.json.path_syntax import Indexes, Names, Path
from fastkv._core.redis.json.paths import select
from fastkv._core.redis.json.reads import string_length
from fastkv._core.redis.json.text import MAX_DEPTH, NODE_BYTES, Text
from fastkv._core.redis.json.values import ARRAY, BOOLEANS, NUMBERS, OBJECT, STRING, Node, Splice

Edit = Callable[[Text, Node], tuple[Reply, list[Splice]]]
"""Returns the result for one value, and its changes."""

NOT_AT_ROOT = b"ERR new objects must be created at the root"
NOT_AN_ARRAY = b"not an array"


def _store(call: Call, key: bytes, splices: Splices) -> None:
    data = splices.apply()
    if splices.may_nest and Text(data, call.budget).depth() > MAX_DEPTH:
        raise ReplyError(TOO_DEEP)
    call.write(key, data)


# -- whole values ------------------------------------------------------------------------------------------------------


def _add_field(text: Text, path: Path, value: bytes, splices: Splices) -> None:
    """Add a missing field, if its object exists."""
    if not all(isinstance(step, Names | Indexes) and len(step[0]) == 1 for step in path.steps):
        raise ReplyError(b"Err wrong static path")
    if select(text, path.steps):
        return
    if not isinstance(last := path.steps[-1], Names):
        raise ReplyError(b"ERR array index out of range")
    for start, end, _ in select(text, path.steps[:-1]):
        if text.data[start] == OBJECT:
            splices.add(end - 1, end - 1, b"," * (end - start > 2) + last.names[0] + b":" + value)


def _set(call: Call, key: bytes, path: Path, value: bytes, condition: bytes = b"", *, merges: bool = False) -> Reply:
    """Replace the matches or merge a value into them, or else add a field. Return None if nothing was changed."""
    text = call.read(key)
    if text is None:
        if condition == b"xx":
            return None
        if path.steps:
            raise ReplyError(NOT_AT_ROOT)
        call.write(key, value)
        return OK
    splices, patch, out = Splices(text), Text(value, call.budget) if merges else None, Output(call.budget)
    for node in () if condition == b"nx" else select(text, path.steps):
        if patch:
            values.merge(text, node, patch, patch.root, out)
        splices.add(node[0], node[1], out.take() if patch else value)
    if not splices and condition != b"xx":
        _add_field(text, path, value, splices)
    if not splices:
        return None
    _store(call, key, splices)
    return OK


def set_value(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.SET."""
    condition = b" ".join(arguments[3:5]).lower()
    if condition not in (b"", b"nx", b"xx"):
        raise ReplyError(SYNTAX)
    return _set(call, arguments[0], path_at(call, arguments, 1), normalize(arguments[2], call.budget), condition)


def mset(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.MSET."""
    if len(arguments) % 3:
        raise ReplyError(b"ERR wrong number of arguments for 'json.mset' command")
    for at in range(0, len(arguments), 3):
        held_bytes = call.budget.held_bytes
        set_value(call, arguments[at : at + 3])
        call.budget.held_bytes = held_bytes
    return OK


def merge(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.MERGE."""
    if len(arguments) > 3:
        raise ReplyError(SYNTAX)
    return _set(call, arguments[0], path_at(call, arguments, 1), normalize(arguments[2], call.budget), merges=True)


def delete(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.DEL. As in Redis, a document that becomes empty is deleted."""
    path, text = path_at(call, arguments, 1), call.read(arguments[0])
    if text is None:
        return 0
    splices = Splices(text)
    for node in select(text, path.steps):
        splices.add(*values.removal(text, node))
    if splices:
        data = splices.apply()
        call.write(arguments[0], None if data in (b"", b"{}", b"[]") else data)
    return splices.applied


def clear(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.CLEAR."""
    path, text = path_at(call, arguments, 1), require(call, arguments[0])
    splices = Splices(text)
    seen: set[int] = set()
    for node in select(text, path.steps):
        start, end, _ = node
        if start in seen:
            continue
        seen.add(start)
        if text.data[start] in (OBJECT, ARRAY) and end - start > 2:
            splices.add(start + 1, end - 1, b"")
        elif text.data[start] in NUMBERS and values.decode(text, node):
            splices.add(start, end, b"0")
    if splices:
        _store(call, arguments[0], splices)
    return len(splices)


# -- values of one type ------------------------------------------------------------------------------------------------


def _edit(
    call: Call, key: bytes, path: Path, kinds: Container[int], edit: Edit, otherwise: bytes, *, as_given: bool = False
) -> Reply:
    """Edit each match of these kinds once, and return the reply. Without `otherwise`, it is always a list."""
    text = require(call, key)
    nodes, splices = select(text, path.steps), Splices(text)
    results: dict[int, Reply] = {}
    for node in nodes:
        if text.data[node[0]] in kinds and node[0] not in results:
            call.budget.spend(20)
            results[node[0]], changes = edit(text, node)
            for start, end, new in changes:
                call.budget.hold(NODE_BYTES + len(new))
                splices.add(start, end, new)
    if splices:
        _store(call, key, splices)
    if not (path.is_legacy and otherwise):
        return [results.get(node[0]) for node in nodes]
    if not results:
        raise no_match(path, otherwise, as_given=as_given)
    return results.popitem()[1]


def _compute(call: Call, arguments: list[bytes], operation: Callable[[Any, Any], Any]) -> Reply:
    path, operand_text = path_at(call, arguments, 1), normalize(arguments[2], call.budget)
    if operand_text[0] not in NUMBERS:
        raise ReplyError(b"ERR bad input number")
    operand = orjson.loads(operand_text)

    def edit(text: Text, node: Node) -> tuple[float, list[Splice]]:
        result = operation(values.decode(text, node), operand)
        if type(result) is int and not -(1 << 63) <= result < 1 << 64:
            raise ReplyError(b"ERR numeric overflow")
        if not math.isfinite(result):
            raise ReplyError(b"ERR result is not a number")
        return result, [(node[0], node[1], values.encode(result))]

    otherwise = b"" if call.protocol == 3 else b"does not contains a number"
    reply = _edit(call, arguments[0], path, NUMBERS, edit, otherwise)
    return reply if call.protocol == 3 else orjson.dumps(reply)


def numincrby(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.NUMINCRBY."""
    return _compute(call, arguments, operator.add)


def nummultby(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.NUMMULTBY."""
    return _compute(call, arguments, operator.mul)


def toggle(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.TOGGLE."""
    path = path_at(call, arguments, 1)

    def edit(text: Text, node: Node) -> tuple[Reply, list[Splice]]:
        new = b"true" if text.data.startswith(b"f", node[0]) else b"false"
        return new if path.is_legacy else int(new == b"true"), [(node[0], node[1], new)]

    return _edit(call, arguments[0], path, BOOLEANS, edit, b"not a bool")


def strappend(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.STRAPPEND, whose path is optional."""
    path = path_at(call, arguments[:-1], 1)
    suffix = Text(normalize(arguments[:3][-1], call.budget), call.budget)
    if suffix.data[0] != STRING:
        raise wrong_type(b"string", suffix.data)
    added, inner = string_length(suffix, suffix.root), suffix.data[1:-1]

    def edit(text: Text, node: Node) -> tuple[int, list[Splice]]:
        return string_length(text, node) + added, [(node[1] - 1, node[1] - 1, inner)]

    return _edit(call, arguments[0], path, (STRING,), edit, b"not a string")


def _insert(call: Call, arguments: list[bytes], index: int | None, items: list[bytes]) -> Reply:
    path, out = path_at(call, arguments, 1), Output(call.budget)
    for number, item in enumerate(items):
        out.write(b"," if number else b"")
        out.write(normalize(item, call.budget))
    joined = out.take()

    def edit(text: Text, array: Node) -> tuple[int, list[Splice]]:
        count = text.count(array)
        position = count if index is None else index + count if index < 0 else index
        if not 0 <= position <= count:
            raise ReplyError(b"ERR index out of bounds")
        if position < count and (following := text.element(array, position)):
            return count + len(items), [(following[0], following[0], joined + b",")]
        return count + len(items), [(array[1] - 1, array[1] - 1, b"," * (count > 0) + joined)]

    return _edit(call, arguments[0], path, (ARRAY,), edit, NOT_AN_ARRAY, as_given=index is None)


def arrappend(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.ARRAPPEND."""
    return _insert(call, arguments, None, arguments[2:])


def arrinsert(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.ARRINSERT."""
    return _insert(call, arguments, call.integer(arguments[2]), arguments[3:])


def _clamp(index: int, count: int) -> int:
    return max(0, count + index if index < 0 else min(index, count - 1))


def arrpop(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.ARRPOP."""
    path, index = path_at(call, arguments, 1), call.integer(arguments[2]) if arguments[2:] else -1

    def edit(text: Text, array: Node) -> tuple[bytes | None, list[Splice]]:
        item = text.element(array, _clamp(index, text.count(array)))
        return (values.source_of(text, item), [values.removal(text, item)]) if item else (None, [])

    return _edit(call, arguments[0], path, (ARRAY,), edit, NOT_AN_ARRAY)


def arrtrim(call: Call, arguments: list[bytes]) -> Reply:
    """Execute JSON.ARRTRIM."""
    path, start, stop = path_at(call, arguments, 1), call.integer(arguments[2]), call.integer(arguments[3])

    def edit(text: Text, array: Node) -> tuple[int, list[Splice]]:
        count = text.count(array)
        low, high = start if start >= count else _clamp(start, count), _clamp(stop, count)
        first, last = text.element(array, low), text.element(array, high)
        if first is None or last is None or low > high:
            return 0, [(array[0] + 1, array[1] - 1, b"")]
        return high - low + 1, [(array[0] + 1, first[0], b""), (last[1], array[1] - 1, b"")]

    return _edit(call, arguments[0], path, (ARRAY,), edit, NOT_AN_ARRAY)
