"""Selects the values that a path matches, in the order of RedisJSON."""

import operator
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import islice
from typing import Any

from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.json.path_syntax import Filter, Indexes, Logic, Names, Query, Step, Test
from fastkv._core.redis.json.text import Text
from fastkv._core.redis.json.values import ARRAY, NODE_BYTES, OBJECT, STRING, Node, are_equal, decode

MAX_MATCHES = 1_000_000
MAX_PATTERN_BYTES = 4096
PATTERN_MEMORY_BYTES = 1 << 20
MAX_MATCH_STEPS = 50_000_000
"""A search cannot pause, and at worst runs each of its instructions on each byte."""
_ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge, "==": operator.eq}


def select(text: Text, steps: tuple[Step, ...], start: Node | None = None) -> list[Node]:
    """Return the matches, from the root or from `start`. Raises ReplyError if any step has too many."""
    nodes, budget = [start or text.root], text.budget
    for step in steps:
        found: list[Node] = []
        for node in nodes:
            budget.spend(4)
            for match in _apply(text, step, node):
                budget.hold(NODE_BYTES)
                found.append(match)
                if len(found) > MAX_MATCHES:
                    raise ReplyError(b"ERR the path has more than %d matches; select fewer values" % MAX_MATCHES)
        budget.held_bytes -= NODE_BYTES * (len(nodes) - 1)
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
    return (text, found[0]) if len(found) == 1 else None


def _compare(left: tuple[Text, Node], comparison: str, right: tuple[Text, Node]) -> bool:
    kinds = {text.data[node[0]] for text, node in (left, right)}
    if OBJECT in kinds or ARRAY in kinds:
        return comparison == "==" and are_equal(*left, *right)
    one, other = decode(*left), decode(*right)
    if comparison == "=~":
        return kinds == {STRING} and _search(left[0], other.encode(), one.encode())
    if type(one) is not type(other) and {type(one), type(other)} != {int, float}:
        return False
    return "=" in comparison if one is None else bool(_ORDERS[comparison](one, other))


def _search(text: Text, pattern: bytes, subject: bytes) -> bool:
    if len(pattern) > MAX_PATTERN_BYTES:
        raise ReplyError(b"ERR regular expression too long: the limit is %d bytes" % MAX_PATTERN_BYTES)
    misses = _compile.cache_info().misses
    expression = _compile(pattern)
    text.budget.spend(100_000 if _compile.cache_info().misses > misses else 50)
    if isinstance(expression, bytes):
        raise ReplyError(expression)
    steps = expression.programsize * len(subject)
    if steps > MAX_MATCH_STEPS:
        raise ReplyError(b"ERR the regular expression is too complex for a string of %d bytes" % len(subject))
    text.budget.spend(steps // 32)
    return expression.search(subject) is not None


@lru_cache(maxsize=8)
def _compile(pattern: bytes) -> Any:
    """Return a pattern that runs in linear time, or the text of the error if RE2 cannot compile it."""
    import re2  # type: ignore[import-untyped]  # only these filters need it

    options = re2.Options()
    options.max_mem, options.log_errors, options.never_capture = PATTERN_MEMORY_BYTES, False, True
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        if "too large" in str(error):
            return b"ERR the regular expression is too complex; use smaller repetitions"
        reason = b" ".join(error.args[0][:200].split())
        return b"ERR invalid regular expression: %b; use the syntax of RE2, which repeats at most 1000 times" % reason
    finally:
        re2.purge()     # its own cache would keep 128
