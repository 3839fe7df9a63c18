"""The slow log shows what a request asked for, and no credentials."""

import pytest

from fastkv.api.http.connection.logged_target import MAX_TARGET_BYTES, logged_target

TOKEN = b"3f9a01c2b7de." + b"S" * 43


@pytest.mark.parametrize(
    ("target", "shown"),
    [
        (b"/kv/a\xff/", b"/kv/a\xff/"),
        (b"/kv?prefix=a%2F&reverse", b"/kv?prefix=a%2F&reverse"),
        (b"/kv/a?access_token=S&db=1", b"/kv/a?***&db=1"),
        (b"/kv/a?S&S==&=S&%6Awt=S", b"/kv/a?***&***&***&***"),
        (b"/kv/a?db=1?auth=S;sig=S#id=S", b"/kv/a?db=1?***;***#***"),
        (b"/kv/a&access_token=S", b"/kv/a&access_token=***"),
        (b"/watch?key=" + TOKEN, b"/watch?key=3f9a01c2b7de.***"),
        (b"ftp://bob:S@host/kv", b"ftp://***@host/kv"),
    ],
)
def test_credentials_are_hidden(target: bytes, shown: bytes) -> None:
    path, _, query = target.partition(b"?")
    assert logged_target(path, query) == shown


def test_truncation_reveals_no_part_of_a_token() -> None:
    for length in range(MAX_TARGET_BYTES + 1):
        shown = logged_target(b"/" * length + TOKEN, b"")
        assert b"S" not in shown
        assert len(shown) <= MAX_TARGET_BYTES
