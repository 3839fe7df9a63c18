"""The single-key linearizability check: Wing and Gong's search with Lowe's memoization, guided by revisions.

A key is modelled as a register with a revision, `State(value, revision)`; a missing key is `(None, 0)`. A counter is a
register whose value is decimal text. Revisions only increase, so the order of most writes is known and the search has
few choices:

* An operation that changes nothing (a read or a rejected cas) and matches the current state is applied immediately.
  Deferring it cannot make any further order valid.
* Writes are applied in revision order. An observed revision that belongs to no completed write belongs to an open
  write. If its value was observed too, the open write must have that value.
* The remaining open writes were never observed, and may have taken effect at any time after their call, or never. One
  is applied only if there is evidence for it: a key that otherwise inexplicably exists or is missing, or a counter with
  an unexpected value. Open writes of unobserved values are interchangeable, so the search chooses *when* to apply one,
  not *which*. An open cas is preferred, because it applies only at its expected revision.

Every candidate for the next operation was called before the earliest remaining return, so it is in flight at that time.
There are thus no more candidates than clients, and the cost of a step is independent of the history's length.

`tests/reference/linearizability.py` is the unguided search. Tests compare the two with each other and with brute force.
"""

import enum
import heapq
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import NamedTuple

from fastkv.chaos.operations import UNSEEN, Operation

OPEN_WRITE = -1
"""A placeholder for some open write in the order of writes."""
ANY_VALUE = None


class Verdict(enum.Enum):
    """The result of checking a key or a history."""

    LINEARIZABLE = "linearizable"
    VIOLATION = "violation"
    UNKNOWN = "unknown"
    """The search ran out of steps or could not distinguish writes. This never counts as a pass."""


class State(NamedTuple):
    """The state of a key. The revision is UNSEEN after a write whose revision no client observed."""

    value: str | None = None
    revision: int = 0


MISSING = State()


class Ambiguous(Exception):
    """Open writes cannot be distinguished by their values."""


class Write(NamedTuple):
    """A write's position in revision order."""

    revision: int
    op: int
    """The index of the operation, or OPEN_WRITE."""
    value: str | None = ANY_VALUE
    """The value of an OPEN_WRITE, if it was observed."""


class SearchNode(NamedTuple):
    """A state of the search, in which some of the operations have been ordered."""

    called: int
    """The number of completed operations considered so far, in call order."""
    pending: tuple[int, ...]
    """The considered operations that have not been applied."""
    taken: int
    """A bit set of the open writes that have been applied."""
    state: State
    done: int
    """The number of entries of `Search.writes` that have been applied."""


def default_max_steps(operations: int) -> int:
    """Return the default step limit for a search over this many operations."""
    return 100_000 + 20 * operations


def check_key(ops: Iterable[Operation], *, start: State = MISSING, max_steps: int | None = None) -> Verdict:
    """Search for an order of one key's operations that respects real time and the model, starting from `start`.

    Raises Ambiguous if open writes cannot be distinguished, and ValueError if the operations are on several keys.
    """
    search = Search(ops, start)
    return search.run(default_max_steps(len(search.ops)) if max_steps is None else max_steps)


class Search:
    """The search for a linearization of one key's operations."""

    def __init__(self, ops: Iterable[Operation], start: State = MISSING) -> None:
        # Open reads reveal nothing, and failed operations change nothing.
        self.ops = ops = sorted((o for o in ops if not o.failed and (o.f != "get" or not o.open)), key=_when)
        if len({op.key for op in ops}) > 1:
            raise ValueError("all operations must be on the same key")
        self._start = start
        self._completed = [i for i, op in enumerate(ops) if not op.open]
        self._unordered = {i for i in self._completed if _has_written(ops[i]) and ops[i].revision == UNSEEN}
        """Successful deletes whose revision is unknown."""
        self._open: dict[str, list[int]] = defaultdict(list)
        for i, op in enumerate(ops):
            if op.open:
                self._open[op.f].append(i)
        self._counter = any(op.f == "incr" for op in ops)
        self._shrinks = any(int(ops[i].argument or 0) < 0 for i in self._open["incr"])
        if self._counter and (self._open["put"] or self._open["cas"]):
            raise Ambiguous("a counter has a put or cas with an unknown outcome")
        self._bit = {i: 1 << n for n, i in enumerate(i for found in self._open.values() for i in found)}
        self.writes = self._order()
        self._seen = {write.value for write in self.writes if write.op == OPEN_WRITE and write.value is not None}

    def _order(self) -> list[Write]:
        """Return the writes with known revisions, sorted, with OPEN_WRITE for those that must be open writes."""
        ops = self.ops
        writing = [i for i in self._completed if _has_written(ops[i]) and i not in self._unordered]
        writes = [Write(ops[i].revision, i) for i in writing]
        values: dict[int, str | None] = {}
        for i in self._completed:
            op = ops[i]
            if op.f == "cas":
                values.setdefault(op.expected if op.outcome else op.revision, ANY_VALUE)
        values |= {op.revision: text(op.outcome) for op in ops if op.f == "get"}
        known = {write.revision for write in writes} | {0, self._start.revision}
        for revision in values.keys() - known:
            # An open write produced this revision. If only one cas can have done so, its expected revision existed too.
            value = values[revision]
            could = [i for f in ("put", "cas") for i in self._open[f] if ops[i].argument == value is not None]
            if any(ops[i].f == "cas" for i in could):
                if len(could) > 1:
                    raise Ambiguous(f"several writes of {value!r} with unknown outcomes, one of them a cas")
                values.setdefault(ops[could[0]].expected, ANY_VALUE)
        writes += [Write(revision, OPEN_WRITE, values[revision]) for revision in values.keys() - known]
        return sorted(writes)

    # -- search --------------------------------------------------------------------------------------------------------

    def run(self, max_steps: int) -> Verdict:
        """Search depth-first, which is fast if many orders are valid, and fall back to breadth-first."""
        first = max(self._start.revision, 0)
        if any(a >= b for a, b in pairwise([first, *(write.revision for write in self.writes)])):
            return Verdict.VIOLATION
        verdict = self._depth_first(min(max_steps, 1000 + 10 * len(self._completed)))
        return self._breadth_first(max_steps) if verdict is Verdict.UNKNOWN else verdict

    def _depth_first(self, max_steps: int) -> Verdict:
        stack = [SearchNode(0, (), 0, self._start, 0)]
        visited: set[SearchNode] = set()
        while stack:
            node, limit = self._apply_reads(stack.pop())
            if not node.pending:
                return Verdict.LINEARIZABLE
            if node in visited:
                continue
            if len(visited) >= max_steps:
                return Verdict.UNKNOWN
            visited.add(node)
            # The last choice is tried first.
            stack += self._choices(node, limit)
        return Verdict.VIOLATION

    def _breadth_first(self, max_steps: int) -> Verdict:
        """Search breadth-first. Of the orders that reach the same state, keep those that used the fewest open writes.

        An order that used a subset of another's open writes can continue in every way that the other can.
        """
        queue: list[tuple[int, int, int, SearchNode, int]] = []
        self._push(queue, SearchNode(0, (), 0, self._start, 0), 0)
        progress = steps = 0
        here: dict[tuple[int, tuple[int, ...], State, int], list[int]] = {}
        while queue:
            level, _, _, node, limit = heapq.heappop(queue)
            if not node.pending:
                return Verdict.LINEARIZABLE
            if level > progress:
                progress, here = level, {}
            others = here.setdefault((node.called, node.pending, node.state, node.done), [])
            if any(taken & node.taken == taken for taken in others):
                continue
            others.append(node.taken)
            if steps == max_steps:
                return Verdict.UNKNOWN
            steps += 1
            for following in self._choices(node, limit):
                self._push(queue, following, steps)
        return Verdict.VIOLATION

    def _push(self, queue: list[tuple[int, int, int, SearchNode, int]], node: SearchNode, step: int) -> None:
        """Enqueue a node, ordered by completed operations applied, then open writes applied, then step."""
        node, limit = self._apply_reads(node)
        level = node.called - len(node.pending)
        heapq.heappush(queue, (level, node.taken.bit_count(), step, node, limit))

    def _apply_reads(self, node: SearchNode) -> tuple[SearchNode, int]:
        """Apply all operations that change nothing and match the state. Return the new node and the earliest return.

        The pending operations are then exactly the unapplied ones called before that return. If none is pending, all
        completed operations have been applied.
        """
        ops, completed = self.ops, self._completed
        called, pending, state = node.called, list(node.pending), node.state
        while True:
            if not pending and called < len(completed):
                pending.append(completed[called])
                called += 1
            limit = min((ops[i].returned for i in pending), default=0)
            while called < len(completed) and ops[completed[called]].called <= limit:
                pending.append(completed[called])
                limit = min(limit, ops[completed[called]].returned)
                called += 1
            left = [i for i in pending if not _fits(ops[i], state)]
            if len(left) == len(pending):
                return SearchNode(called, tuple(pending), node.taken, state, node.done), limit
            pending = left

    def _choices(self, node: SearchNode, limit: int) -> list[SearchNode]:
        """Return the successors of a node, with the most promising last."""
        ops, state, pending = self.ops, node.state, node.pending
        write = self.writes[node.done] if node.done < len(self.writes) else None
        choices: list[SearchNode] = []
        if state.value is not None and self._open["expire"] and self._needs_missing_key(node, limit, write):
            choices += self._expired(node, limit)
        if state.value is not None:
            unordered = [i for i in pending if i in self._unordered]
            if unordered:
                # Prefer this delete to any other, even an open one, which can still be applied whenever this one could.
                choices.append(_without(node, min(unordered, key=lambda i: ops[i].returned), MISSING))
            elif self._needs_missing_key(node, limit, write):
                choices += self._deleted(node, limit)
        elif any(ops[i].f == "del" for i in pending):
            choices += self._apply_open_write(node, limit, Write(UNSEEN, OPEN_WRITE), moved=0)
        if write is None:
            return choices
        if write.op == OPEN_WRITE:
            following = self._apply_open_write(node, limit, write, moved=1)
        elif write.op in pending:
            after = _after(ops[write.op], state)
            following = [] if after is None else [_without(node, write.op, after, moved=1)]
        else:
            return choices
        if self._counter and (not following or write.op == OPEN_WRITE):
            # The increment may have been applied to a different value.
            choices += self._deleted(node, limit)
            grown = self._apply_open_write(node, limit, Write(UNSEEN, OPEN_WRITE), moved=0)
            choices += [after for after in grown if self._can_reach(after, write)]
        return choices + following

    def _can_reach(self, node: SearchNode, write: Write) -> bool:
        """Return whether a counter can still reach the value that `write` needs. One that only grows may be past it."""
        op = self.ops[write.op]
        wanted = write.value if write.op == OPEN_WRITE else added(text(op.outcome), -int(op.argument or 0))
        if wanted is None or node.state.value is None or self._shrinks:
            return True
        return int(node.state.value) <= int(wanted)

    def _needs_missing_key(self, node: SearchNode, limit: int, write: Write | None) -> bool:
        wanting = list(node.pending)
        if write is not None and write.op == OPEN_WRITE:
            wanting += self._available("cas", node.taken, limit)
        return any(_wants_missing(self.ops[i]) for i in wanting)

    def _available(self, f: str, taken: int, limit: int) -> Iterator[int]:
        """Yield the open operations of one kind that may be applied next, in call order."""
        for i in self._open[f]:
            if self.ops[i].called > limit:
                return
            if not taken & self._bit[i]:
                yield i

    def _deleted(self, node: SearchNode, limit: int) -> list[SearchNode]:
        """Return the successor in which an open del deletes the key, if both exist."""
        if node.state.value is None:
            return []
        return [self._take(node, i, MISSING, 0) for i in self._available("del", node.taken, limit)][:1]

    def _expired(self, node: SearchNode, limit: int) -> list[SearchNode]:
        """Return the successors in which the key expires, with its current value or one stored by an open write."""
        ops, state = self.ops, node.state
        found: list[SearchNode] = []
        for i in self._available("expire", node.taken, limit):
            if ops[i].argument == state.value:
                return [*found, self._take(node, i, MISSING, 0)]
            for f in ("cas", "put"):
                for j in self._available(f, node.taken, limit):
                    if ops[j].argument == ops[i].argument and (f == "put" or ops[j].expected == state.revision):
                        found.append(self._take(self._take(node, j, state, 0), i, MISSING, 0))
                        break
        return found

    def _apply_open_write(self, node: SearchNode, limit: int, write: Write, moved: int) -> list[SearchNode]:
        """Return the successors in which an open write takes effect as `write`, one per distinct kind of candidate."""
        ops, state = self.ops, node.state
        found: dict[object, SearchNode] = {}
        for i in self._available("incr", node.taken, limit):
            amount = ops[i].argument
            value = None if amount in found else added(state.value, amount)
            if value is not None and write.value in (ANY_VALUE, value):
                found[amount] = self._take(node, i, State(value, write.revision), moved)
        for f in ("cas", "put"):
            for i in self._available(f, node.taken, limit):
                value = text(ops[i].argument)
                if f == "cas" and ops[i].expected != state.revision:
                    continue
                if write.value == value or (write.value is ANY_VALUE and value not in self._seen):
                    return [*found.values(), self._take(node, i, State(value, write.revision), moved)]
        if write.value is ANY_VALUE:
            found |= self._seen_elsewhere(node, limit, write, moved)
        return list(found.values())

    def _seen_elsewhere(self, node: SearchNode, limit: int, write: Write, moved: int) -> dict[object, SearchNode]:
        """Return one successor per observed value that has more open puts than its later observations need."""
        found: dict[object, SearchNode] = {}
        for i in self._available("put", node.taken, limit):
            value = text(self.ops[i].argument)
            if value not in found:
                left = sum(self.ops[j].argument == value and not node.taken & self._bit[j] for j in self._open["put"])
                if left > sum(later.value == value for later in self.writes[node.done :]):
                    found[value] = self._take(node, i, State(value, write.revision), moved)
        return found

    def _take(self, node: SearchNode, i: int, state: State, moved: int) -> SearchNode:
        return SearchNode(node.called, node.pending, node.taken | self._bit[i], state, node.done + moved)


def _when(op: Operation) -> int:
    return op.called


def _without(node: SearchNode, i: int, state: State, moved: int = 0) -> SearchNode:
    pending = tuple(j for j in node.pending if j != i)
    return SearchNode(node.called, pending, node.taken, state, node.done + moved)


# -- model -------------------------------------------------------------------------------------------------------------


def text(value: object) -> str | None:
    """Return a value as it is stored."""
    return None if value is None else str(value)


def added(value: str | None, amount: object) -> str | None:
    """Return the result of incrementing a value, or None if the value is not an integer."""
    assert isinstance(amount, int)
    if value is None:
        return str(amount)
    return str(int(value) + amount) if value.removeprefix("-").isdecimal() else None


def _has_written(op: Operation) -> bool:
    """Return whether a completed operation changed the key."""
    return op.f != "get" and op.outcome is not False


def _fits(op: Operation, state: State) -> bool:
    """Return whether the operation changes nothing and its outcome matches `state`."""
    if op.f == "get":
        return op.revision == state.revision and text(op.outcome) == state.value
    if op.outcome is not False:
        return False
    if op.f == "del":
        return state.value is None
    return op.revision == state.revision != op.expected


def _after(op: Operation, state: State) -> State | None:
    """Return the state after a completed write, or None if the write is impossible in `state`."""
    if op.f == "del":
        return MISSING if state.value is not None else None
    if op.f == "incr":
        return State(text(op.outcome), op.revision) if added(state.value, op.argument) == text(op.outcome) else None
    if op.f == "cas" and op.expected != state.revision:
        return None
    return State(text(op.argument), op.revision)


def _wants_missing(op: Operation) -> bool:
    """Return whether the operation is possible only if the key is missing."""
    if op.f == "get":
        return op.outcome is None
    if op.f == "del":
        return op.outcome is False
    if op.f == "cas":
        return op.revision == 0 if op.outcome is False else op.expected == 0
    return False
