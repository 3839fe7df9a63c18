"""The search for writes of the same key, against comparing all pairs; and the limits of each protocol version."""

from collections import Counter
from itertools import combinations
from random import Random

import pytest

from fastkv._core.codes import Status
from fastkv._core.limits import RequestLimits
from fastkv._core.log import txn_codec
from fastkv._core.log.txn_codec import MAX_LEVELS, STEPS_PER_RANGE, step_limit
from fastkv.service.requests.results import TxnResult
from fastkv.wire import transaction_json
from fastkv.wire.requests import Delete, DeleteRange, Get, Put, Txn
from tests.core.serving_table import Node

KEYS = [b"a", b"a\0", b"aa", b"b", b"c", b"d", b"e", b"f"]
KEY_SETS = [KEYS, [b"prefix/" + key for key in [b"", *KEYS]], [b"a", *(b"the same start" + key for key in KEYS)]]


def random_step(random, keys, depth):
    kind = random.random()
    key = random.choice(keys)
    db = random.choice((0, 0, 1))
    if kind < 0.35 and depth:
        return Txn((), random_branch(random, keys, depth - 1), random_branch(random, keys, depth - 1))
    if kind < 0.55:
        return DeleteRange(key, random.choice([b"", *keys]), db=db)
    return Delete(key, db=db) if kind < 0.7 else Put(key, b"", db=db)


def random_branch(random, keys, depth):
    return [random_step(random, keys, depth) for _ in range(random.choice((0, 1, 1, 2, 2, 3)))]


def writes_of(txn, outside):
    """Yield each write with the branch that it takes in each enclosing transaction."""
    for is_then, steps in ((True, txn.then), (False, txn.otherwise)):
        path = outside | {id(txn): is_then}
        for step in steps:
            if isinstance(step, Txn):
                yield from writes_of(step, path)
            else:
                yield step, path


def keys_of(step, keys):
    if isinstance(step, DeleteRange):
        return {(step.db, key) for key in keys if step.start <= key and (not step.end or key < step.end)}
    return {(step.db, step.key)}


def has_conflict(txn, keys):
    for (one, one_path), (other, other_path) in combinations(writes_of(txn, {}), 2):
        is_exclusive = any(other_path.get(name, branch) != branch for name, branch in one_path.items())
        may_overlap = txn.etcd_rules and not isinstance(one, Put) and not isinstance(other, Put)
        if keys_of(one, keys) & keys_of(other, keys) and not is_exclusive and not may_overlap:
            return True
    return False


@pytest.mark.parametrize("etcd_rules", [False, True])
def test_exactly_the_conflicting_transactions_are_refused(etcd_rules):
    random = Random(93)
    node = Node()
    outcomes = Counter()
    for _ in range(1000):
        keys = random.choice(KEY_SETS)
        txn = Txn((), random_branch(random, keys, 5), random_branch(random, keys, 5), etcd_rules=etcd_rules)
        result = node.do(txn)
        assert result == Status.WRITTEN_TWICE if has_conflict(txn, keys) else isinstance(result, TxnResult), txn
        outcomes[result == Status.WRITTEN_TWICE] += 1
    assert min(outcomes.values()) > 100


def nested(levels):
    steps = [Put(b"deep", b"v")]
    for _ in range(levels - 1):
        steps = [Txn((), steps)]
    return steps


def ranges(count):
    return [DeleteRange(b"%06d" % number, b"%06d/" % number) for number in range(count)]


UNUSUAL = {
    "levels": lambda: Txn((), nested(MAX_LEVELS)),
    "nested transactions": lambda: Txn((), (), [Txn()] * 25_001, etcd_rules=True),
    "ranges": lambda: Txn((), ranges(2897)),
    "repeated deletes": lambda: Txn((), [Delete(b"k")] * 2897, etcd_rules=True),
    "an empty range in another": lambda: Txn((), [DeleteRange(b"a", b"c"), DeleteRange(b"b", b"b")]),
}


@pytest.mark.parametrize("kind", UNUSUAL)
def test_a_large_or_unusual_transaction_is_executed(kind):
    txn = UNUSUAL[kind]()
    assert Node().do(txn).succeeded


def test_the_levels_are_limited():
    assert transaction_json.MAX_LEVELS == txn_codec.MAX_LEVELS
    assert Node().do(Txn((), nested(MAX_LEVELS + 1))) == Status.TRANSACTION_TOO_LARGE


@pytest.mark.long
@pytest.mark.parametrize("kind", ["steps", "ranges"])
def test_the_steps_and_ranges_follow_the_memory_of_a_request(kind):
    old_limit = step_limit(1 << 20)
    steps = [Get(b"k")] * (old_limit + 1) if kind == "steps" else ranges(old_limit // STEPS_PER_RANGE + 1)
    node = Node()
    node.table.set_limits(RequestLimits(memory_bytes=256 << 20))
    assert node.do(Txn((), (), steps)) == Status.TRANSACTION_TOO_LARGE
    node.table.set_limits(RequestLimits())
    assert node.do(Txn((), (), steps)).succeeded
