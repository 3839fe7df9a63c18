"""Commands: encoding by clients and the HTTP API, and decoding for inspection."""

from __future__ import annotations

from bench.micro.data import VALUE_BYTES, key, put, value
from bench.micro.measure import Measure
from fastkv._core.codes import Kind
from fastkv._core.log.command import decode_command, encode_command


def bench_encode_command(measure: Measure) -> None:
    """Encode a PUT, as the Python client and the HTTP API do."""
    name, content = key(1), value(1)
    assert measure.repeat(lambda: encode_command(Kind.ENTRY_PUT, name, content)) == put(1)


def bench_encode_command_of_a_session(measure: Measure) -> None:
    """Encode a PUT with a session and sequence number, as the Python client does."""
    name, content = key(1), value(1)
    body = measure.repeat(lambda: encode_command(Kind.ENTRY_PUT, name, content, session=(77, 1)))
    assert body == put(1, session=(77, 1))


def bench_decode_command(measure: Measure) -> None:
    """Decode into Python objects, which the hot path never does."""
    body = put(1)
    decoded = measure.repeat(lambda: decode_command(Kind.ENTRY_PUT, body))
    assert (decoded.key, len(decoded.value)) == (key(1), VALUE_BYTES)
