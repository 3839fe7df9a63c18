"""The library's CRC-64 is Redis', at every length at which it may switch between its scalar and vector code."""

import io
import random

from fastkv.rdb.checksum import CHUNK_BYTES, checksum, crc64

REFLECTED_JONES = 0x95AC9329AC4BC9B5


def test_every_length_agrees_with_the_definition() -> None:
    assert crc64(b"123456789", 0) == 0xE9C6D914C4B8D9CA
    data, expected = random.Random(1).randbytes(1100), 0
    for length, byte in enumerate(data, 1):
        expected ^= byte
        for _ in range(8):
            expected = expected >> 1 ^ (REFLECTED_JONES if expected & 1 else 0)
        assert crc64(data[:length], 0) == crc64(data[length // 3 : length], crc64(data[: length // 3], 0)) == expected


def test_a_file_is_summed_up_to_its_position() -> None:
    data = random.Random(1).randbytes(2 * CHUNK_BYTES + 20)
    file = io.BytesIO(data)
    end = file.seek(-8, io.SEEK_END)
    assert (checksum(file), file.tell()) == (crc64(data[:end], 0), end)
