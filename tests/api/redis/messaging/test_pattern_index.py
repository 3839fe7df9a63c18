"""The index finds every pattern that matches a channel, and few others."""

import itertools

from fastkv._core.redis.helpers.glob import match_within
from fastkv.api.redis.messaging.pattern_index import PatternIndex

PARTS = b"", b"a", b"b" * 63, b"*", b"?", b"\\a", b"[ab]"


def test_each_matching_pattern_is_a_candidate_once():
    patterns = sorted({b"".join(parts) for parts in itertools.product(PARTS, repeat=3)})
    index = PatternIndex()
    for pattern in patterns * 2:
        index.add(pattern)
    for pattern in patterns[::3]:
        index.remove(pattern)
    del patterns[::3]
    for channel in map(b"".join, itertools.product(PARTS[:3], repeat=3)):
        found = [pattern for pattern in sorted(index.candidates(channel)) if match_within(pattern, channel, 1 << 20)]
        assert found == [pattern for pattern in patterns if match_within(pattern, channel, 1 << 20)]


def test_patterns_with_other_prefixes_are_not_tried():
    index = PatternIndex()
    for number in range(1000):
        index.add(b"room:%d:*" % number)
    assert index.candidates(b"room:12:typing") == [b"room:12:*"]
