"""Selects the values that a path matches, in the order of RedisJSON."""

import operator
from collections.abc import Iterable, Iterator
from itertools import islice

from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.json.path_syntax import Filter, Indexes, Logic, Names, Query, Step, Test
from fastkv._core.redis.json.patterns import search
from fastkv._core.redis.json.text import NODE_BYTES, Nodes, Text
from fastkv._core.redis.json.values import ARRAY, OBJECT, STRING, Node, are_equal, decode

MAX_MATCHES = 1_000_000
_ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge, "==": operator.eq}


def select(text: Text, steps: tuple[Step, ...], start: Node | None = None) -> Nodes:
    """Return the matches, from the root or from `start`. Raises ReplyError if any step has too many."""
    budget = text.budget
    nodes = Nodes(budget)
    nodes.append(start or text.root)
    for step in steps:
        found = Nodes(budget)
        for node in nodes:
            for match in _apply(text, step, node):
                found.append(match)
                if len(found) > MAX_MATCHES:
                    raise ReplyError(b"ERR the path has more than %d matches; select fewer values" % MAX_MATCHES)
        budget.held_bytes -= NODE_BYTES * len(nodes)
        nodes = found
    return nodes


def _apply(text: Text, step: Step, node: Node) -> Iterable[Node]:
    if type(step) is Names:
        text.budget.spend(len(step.names))
        return filter(None, [text.field(node, name) for name in step.names])
    if type(step) is Filter:
        if step.test is None:
            return text.items(node)
        test, is_container = step.test, text.data[node[0]] in (OBJECT, ARRAY)
        return (each for each in (text.items(node) if is_container else [node]) if _holds(text, test, each))
    if not isinstance(step, Indexes | slice):
        return _descendants(text, node)
    if text.data[node[0]] != ARRAY:
        return ()
    if isinstance(step, slice):
        return islice(text.items(node), *step.indices(text.count(node)))
    count = text.count(node) if min(step.indexes) < 0 else 0
    text.budget.spend(4 * len(step.indexes))
    return filter(None, [text.element(node, max(0, count + index) if index < 0 else index) for index in step.indexes])


def _descendants(text: Text, node: Node) -> Iterator[Node]:
    """Yield a value and, depth first, the arrays and objects in it."""
    yield node
    levels = [text.items(node)]
    while levels:
        if (item := next(levels[-1], None)) is None:
            levels.pop()
        elif text.data[item[0]] in (OBJECT, ARRAY):
            yield item
            levels.append(text.items(item))


def _holds(text: Text, test: Test, node: Node) -> bool:
    text.budget.spend(20)
    if isinstance(test, Logic):
        results = (_holds(text, each, node) for each in test.tests)
        return any(results) if test.operator == "||" else all(results) != (test.operator == "!")
    held_bytes, left = text.budget.held_bytes, _evaluate(text, test.left, node)
    if test.operator:
        right = _evaluate(text, test.right, node)
        comparison = test.operator.replace("!=", "==")
        holds = left is not None and right is not None and _compare(left, comparison, right)
    else:
        holds = left is not None
    text.budget.held_bytes = held_bytes
    return holds != (test.operator == "!=")


def _evaluate(text: Text, term: Query | bytes, node: Node) -> tuple[Text, Node] | None:
    """Return the value of a literal, or of a query that has exactly one match."""
    if isinstance(term, bytes):
        literal = Text(term, text.budget)
        return literal, literal.root
    found = select(text, term.steps, None if term.is_absolute else node)
    return (text, only) if len(found) == 1 and (only := found.first) else None


def _compare(left: tuple[Text, Node], comparison: str, right: tuple[Text, Node]) -> bool:
    kinds = {text.data[node[0]] for text, node in (left, right)}
    if OBJECT in kinds or ARRAY in kinds:
        return comparison == "==" and are_equal(*left, *right)
    one, other = decode(*left), decode(*right)
    if comparison == "=~":
        return kinds == {STRING} and search(left[0].budget, other, one)
    if type(one) is not type(other) and {type(one), type(other)} != {int, float}:
        return False
    return "=" in comparison if one is None else bool(_ORDERS[comparison](one, other))
