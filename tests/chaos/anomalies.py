"""Histories that are not linearizable."""

from tests.chaos.histories import cas, get, incr, op, put, unanswered

BAD = {
    "stale read": [put("a", 0, 1, 1), put("b", 2, 3, 2), get("a", 4, 5, 1)],
    "read from nowhere": [get("a", 0, 1, 1)],
    "a failed write is seen": [op("put", 0, 1, argument="a", failed=True), get("a", 2, 3, 1)],
    "a read of the future": [get("a", 0, 1, 1), put("a", 2, 3, 1)],
    "lost acknowledged write": [put("a", 0, 1, 1), get(None, 2, 3, 0)],
    "lost update": [put("a", 0, 1, 1), cas("b", 1, 2, 5, 2), cas("c", 1, 2, 5, 3)],
    "a cas at a revision that is over": [put("a", 0, 1, 1), put("b", 2, 3, 2), cas("c", 1, 4, 5, 3)],
    "a cas refused at the revision that it expects": [put("a", 0, 1, 1), cas("b", 1, 2, 3, 1, done=False)],
    "value goes back": [put("a", 0, 10, 1), get("a", 1, 2, 1), get(None, 3, 4, 0)],
    "dirty read of one of two leaders": [
        put("a", 0, 1, 1), unanswered("put", 2, "b"), get("b", 3, 4, 2), get("a", 5, 6, 1),
    ],
    "two leaders give one revision": [put("a", 0, 9, 5), put("b", 0, 9, 5)],
    "revision goes back": [put("a", 0, 1, 5), put("b", 2, 3, 4)],
    "delete of nothing": [op("del", 0, 1, outcome=True)],
    "a put applied twice": [put("a", 0, 1, 1), get("a", 2, 3, 2)],
    "a put applied again over a later one": [put("a", 0, 1, 1), put("b", 2, 3, 2), get("a", 4, 5, 3)],
    "an open put applied twice": [
        unanswered("put", 0, "a"), get("a", 1, 2, 1), put("b", 3, 4, 2), get("a", 5, 6, 3),
    ],
    "an increment applied twice": [incr(1, 0, 1, 1), get("2", 2, 3, 2)],
    "an increment applied twice, and one after it": [incr(1, 0, 1, 1), incr(3, 2, 3, 3)],
    "a lost increment": [incr(1, 0, 1, 1), incr(1, 2, 3, 2)],
    "a stale counter": [incr(1, 0, 1, 1), incr(2, 2, 3, 2), get("1", 4, 5, 1)],
    "a value with another revision": [put("a", 0, 1, 2), get("a", 2, 3, 1)],
    "one value written twice, read at a third revision": [put("a", 0, 1, 1), put("a", 2, 3, 2), get("a", 4, 5, 3)],
    "one value, two open writes, three revisions": [
        unanswered("put", 0, "a"), unanswered("put", 1, "a"),
        *(o for n in (1, 3, 5) for o in (get("a", 10 * n, 10 * n + 1, n), put(f"{n}", 10 * n + 2, 10 * n + 3, n + 1))),
    ],
}  # fmt: skip
