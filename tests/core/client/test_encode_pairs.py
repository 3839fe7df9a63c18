"""Encoding many key-value pairs gives the same bytes and errors as encoding them one by one."""

from functools import partial
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv._core.client.encode_pairs import encode_pairs
from fastkv.client.marshalling import key_bytes, text_bytes
from fastkv.errors import FastKVError


class Text(str):
    """Text of a class of its own."""


text = st.text(max_size=8) | st.binary(max_size=8) | st.text(max_size=8).map(Text)
texts = text | st.sampled_from(["k" * 65_001, b"k" * 65_000, None, 5, bytearray(b"k"), "\ud800"])
of_value = partial(text_bytes, what="a value")


def outcome(call: Any) -> Any:
    """What a call returns, or the error that it raises."""
    try:
        return call()
    except (FastKVError, TypeError, UnicodeEncodeError) as error:
        return type(error), str(error)


@given(st.lists(st.tuples(texts, texts), max_size=6))
def test_pairs_are_encoded_like_single_pairs(pairs: list[tuple[Any, Any]]) -> None:
    expected = outcome(lambda: {key_bytes(key): of_value(value) for key, value in pairs})
    assert outcome(lambda: encode_pairs(pairs, key_bytes, of_value)) == expected


def test_the_last_value_of_a_duplicate_key_wins() -> None:
    assert encode_pairs([("k", "1"), ("l", "2"), (b"k", b"3")], key_bytes, of_value) == {b"k": b"3", b"l": b"2"}


def test_invalid_pairs_are_rejected() -> None:
    with pytest.raises(ValueError, match="unpack"):
        encode_pairs([("k",)], key_bytes, of_value)
