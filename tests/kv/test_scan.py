"""Scans: pages, and the views that keep them consistent."""

import bisect
import random
from typing import Any

import pytest

from fastkv.errors import CursorExpired
from fastkv.kv.scan_views import MAX_TRACKED_SCANS, MAX_UNREAD_VIEWS, Cursor
from fastkv.kv.scanner import Page
from tests.kv.machine import FIRST_VIEW_ID, Harness, delete, keys_of, put

LETTERS = [bytes([letter]) for letter in b"abcdefgh"]


@pytest.fixture
def harness() -> Harness:
    """Eight keys, half of them in the store."""
    made = Harness()
    made.fill(*LETTERS[::2])
    made.checkpoint()
    made.fill(*LETTERS[1::2])
    return made


def listing(harness: Harness, **question: Any) -> list[Page]:
    """All pages."""
    pages = [harness.scan(**question)]
    while pages[-1].cursor:
        pages.append(harness.scan(**{**question, "cursor": pages[-1].cursor}))
    return pages


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("limit", [1, 3, 4, 8, 9])
def test_pages_add_up_to_the_full_range(harness: Harness, limit: int, reverse: bool) -> None:
    pages = listing(harness, limit=limit, reverse=reverse)
    assert [key for page in pages for key in keys_of(page)] == sorted(LETTERS, reverse=reverse)
    assert [page.count for page in pages[:-1]] == [limit] * (len(pages) - 1)
    assert 1 <= pages[-1].count <= limit
    assert {page.revision for page in pages} == {8}
    assert len(harness.machine.scan_views) == 0  # a finished listing holds nothing


@pytest.mark.parametrize("reverse", [False, True])
def test_pages_within_bounds(harness: Harness, reverse: bool) -> None:
    pages = listing(harness, start=b"b", end=b"g", limit=2, reverse=reverse)
    assert [key for page in pages for key in keys_of(page)] == sorted(LETTERS[1:6], reverse=reverse)


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize(("start", "end"), [(b"d", b"c"), (b"c", b"c"), (b"x", b""), (b"x", b"z")])
def test_an_empty_range_is_an_empty_page(harness: Harness, start: bytes, end: bytes, reverse: bool) -> None:
    assert harness.scan(start=start, end=end, reverse=reverse) == Page(8, 0, b"", b"")
    assert len(harness.machine.scan_views) == 0


@pytest.mark.parametrize("reverse", [False, True])
def test_a_scan_may_begin_anywhere(reverse: bool) -> None:
    """Between keys that share long beginnings, and are enough for three levels of the memtable's tree."""
    drawn = random.Random(7)
    families = [bytes(drawn.choices(b"\0a\xff", k=drawn.randrange(1, 30))) for _ in range(12)]

    def draw() -> bytes:
        return drawn.choice(families) + bytes(drawn.choices(b"\0a\xff", k=drawn.randrange(12)))

    harness = Harness()
    named = sorted({draw() for _ in range(5_000)})
    harness.fill(*drawn.sample(named, len(named)))
    for probe in [b"\0", b"\xff" * 40, *(draw() for _ in range(1_000))]:
        at = bisect.bisect_left(named, probe)
        expected = named[max(at - 1, 0):at] if reverse else named[at:at + 1]
        bounds = {"end": probe} if reverse else {"start": probe}
        assert keys_of(harness.scan(limit=1, reverse=reverse, **bounds)) == expected


def test_server_limits_apply_to_any_request(harness: Harness) -> None:
    assert harness.scan(max_items=3, limit=5).count == 3
    assert harness.scan(max_items=3).count == 3
    assert harness.scan(max_items=5, limit=3).count == 3
    item_bytes = len(harness.scan(limit=1).items)
    assert harness.scan(max_bytes=2 * item_bytes).count == 2
    assert harness.scan(max_bytes=2 * item_bytes, limit_bytes=3 * item_bytes).count == 2
    assert harness.scan(max_bytes=3 * item_bytes, limit_bytes=2 * item_bytes).count == 2
    assert harness.scan(max_bytes=1).count == 1  # a page is never empty while there is something


def test_keys_only(harness: Harness) -> None:
    page = harness.scan(keys_only=True)
    assert keys_of(page) == LETTERS
    assert len(page.items) == 8 * (8 + 32 + 1)


def test_a_scan_shows_one_state_despite_concurrent_changes(harness: Harness) -> None:
    first = harness.scan(limit=3)
    harness.apply(*(delete(key) for key in LETTERS), put(b"aa"), put(b"zz"))
    harness.checkpoint()
    harness.apply(put(b"d", b"anew"))
    second = harness.scan(limit=3, cursor=first.cursor)
    third = harness.scan(limit=3, cursor=second.cursor)
    assert keys_of(first) + keys_of(second) + keys_of(third) == LETTERS
    assert (third.cursor, third.revision) == (b"", first.revision)
    assert keys_of(harness.scan()) == [b"aa", b"d", b"zz"]


def test_a_cursor_supports_the_longest_key() -> None:
    harness = Harness()
    long_keys = [b"k" * 511, b"k" * 510 + b"l"]
    harness.fill(*long_keys)
    assert [keys_of(page) for page in listing(harness, limit=1)] == [[key] for key in long_keys]


# -- cursors ---------------------------------------------------------------------------------------------------------


def test_an_unused_cursor_expires(harness: Harness) -> None:
    cursor = harness.scan(limit=1).cursor
    harness.ticks(4)
    cursor = harness.scan(limit=1, cursor=cursor).cursor  # in time, and good for another while
    harness.ticks(4)
    cursor = harness.scan(limit=1, cursor=cursor).cursor
    harness.ticks(5)
    assert len(harness.machine.scan_views) == 0
    with pytest.raises(CursorExpired, match="no longer kept"):
        harness.scan(limit=1, cursor=cursor)


def begin_in_views_of_their_own(harness: Harness, count: int) -> list[bytes]:
    """The cursors of listings with a checkpoint between each two, each asked for a second page."""
    cursors = []
    for _ in range(count):
        cursors.append(harness.scan(limit=1).cursor)
        harness.scan(limit=1, cursor=cursors[-1])
        harness.apply(put(b"z"))
        harness.checkpoint()
    return cursors


def test_the_least_recently_used_scan_is_evicted(harness: Harness) -> None:
    cursors = begin_in_views_of_their_own(harness, 4)
    harness.scan(limit=1, cursor=cursors[0])
    harness.scan(limit=1)
    assert len(harness.machine.scan_views) == 4
    with pytest.raises(CursorExpired):
        harness.scan(limit=1, cursor=cursors[1])
    for cursor in (cursors[0], cursors[2], cursors[3]):
        assert keys_of(harness.scan(limit=1, cursor=cursor)) == [b"b"]


def test_first_page_requests_evict_no_other_scan(harness: Harness) -> None:
    slow = harness.scan(limit=2)
    for number in range(5 * MAX_TRACKED_SCANS):
        assert harness.scan(limit=1).cursor
        harness.apply(put(b"c", b"%d" % number), delete(b"d"), put(b"d"))
    assert len(harness.machine.scan_views) == 1
    second = harness.scan(cursor=slow.cursor)
    assert keys_of(slow) + keys_of(second) == LETTERS
    assert second.revision == slow.revision


def test_scans_that_share_a_view_each_show_their_own_revision(harness: Harness) -> None:
    begun = []
    for number in range(20):
        harness.apply(put(b"h", b"%d" % number))
        harness.apply(delete(b"g") if number % 2 else put(b"g"))
        begun.append((number, harness.scan(limit=1)))
        if number == 10:
            harness.checkpoint()
    assert len(harness.machine.scan_views) == 2
    for number, first in begun:
        rest = harness.scan(cursor=first.cursor)
        assert rest.revision == first.revision
        assert keys_of(rest) == [key for key in LETTERS[1:] if key != b"g" or number % 2 == 0]
        assert rest.items.endswith(b"h%d" % number)
    assert len(harness.machine.scan_views) == 0


def test_first_pages_pin_few_memtables(harness: Harness) -> None:
    harness.machine.scan_views.close()
    harness = Harness(max_views=100)
    harness.fill(*LETTERS)
    for _ in range(20):
        assert harness.scan(limit=1).cursor
        harness.apply(put(b"z"))
        harness.checkpoint()
    assert len(harness.machine.scan_views) == MAX_UNREAD_VIEWS


def test_scans_pin_no_more_memory_than_their_share() -> None:
    harness = Harness(max_views=100, max_view_bytes=350_000)
    harness.fill(*LETTERS)
    cursor = harness.scan(limit=1, cursor=harness.scan(limit=1).cursor).cursor
    for _ in range(20):
        harness.checkpoint()
        harness.apply(put(b"z", bytes(100_000)))
        assert harness.scan(limit=1).cursor
    harness.checkpoint()
    assert len(harness.machine.scan_views) == 1 + 3
    assert keys_of(harness.scan(limit=1, cursor=cursor)) == [b"c"]


def test_a_page_may_be_requested_twice(harness: Harness) -> None:
    cursor = harness.scan(limit=2).cursor
    assert (
        keys_of(harness.scan(limit=2, cursor=cursor)) == keys_of(harness.scan(limit=2, cursor=cursor)) == [b"c", b"d"]
    )


@pytest.mark.parametrize(
    "cursor",
    [
        b"x",
        bytes(8),
        FIRST_VIEW_ID.to_bytes(8, "little"),
        Cursor(FIRST_VIEW_ID + 1, 8, 1, b"a").encode(),
        Cursor(FIRST_VIEW_ID - 1, 8, 1, b"a").encode(),
        Cursor(2**64 - 1, 8, 1, b"a").encode(),
        Cursor(FIRST_VIEW_ID, 9, 1, b"a").encode(),
    ],
    ids=["garbage", "zeros", "no key", "not given yet", "another node's", "far off", "of a later revision"],
)
def test_an_unknown_cursor_is_reported_as_expired(harness: Harness, cursor: bytes) -> None:
    assert harness.scan(limit=1).cursor == Cursor(FIRST_VIEW_ID, 8, 1, b"a").encode()
    with pytest.raises(CursorExpired):
        harness.scan(limit=1, cursor=cursor)


def test_view_ids_wrap_around() -> None:
    harness = Harness(first_view_id=2**64 - 1)
    harness.fill(b"a", b"b")
    cursors = begin_in_views_of_their_own(harness, 2)
    assert [Cursor.decode(cursor).view_id for cursor in cursors] == [2**64 - 1, 0]


def test_closing_releases_every_view(harness: Harness) -> None:
    cursor = harness.scan(limit=1).cursor
    harness.scan(limit=1)
    harness.machine.close()
    assert len(harness.machine.scan_views) == 0
    with pytest.raises(CursorExpired):
        harness.scan(limit=1, cursor=cursor)
