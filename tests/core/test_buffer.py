"""WriteBuffer against a bytearray."""

from hypothesis import given
from hypothesis import strategies as st

from fastkv._core.buffer import WriteBuffer


@given(st.lists(st.binary(max_size=900) | st.none()))
def test_matches_a_bytearray(steps: list[bytes | None]) -> None:
    buffer, reference = WriteBuffer(), bytearray()
    for data in steps:
        if data is None:
            assert buffer.take() == bytes(reference)
            reference.clear()
        else:
            buffer.write(data)
            reference += data
        assert len(buffer) == len(reference)
        assert bytes(buffer) == bytes(reference)


def test_is_empty_after_clear() -> None:
    buffer = WriteBuffer()
    buffer.write(b"some bytes")
    buffer.clear()
    assert (len(buffer), bytes(buffer), buffer.take()) == (0, b"", b"")


def test_is_reusable_after_releasing_the_memory_of_a_burst() -> None:
    buffer = WriteBuffer()
    for _ in range(2):
        buffer.write(bytes(3 << 20))
        assert buffer.take() == bytes(3 << 20)
        buffer.write(b"\x07")
        assert buffer.take() == b"\x07"
