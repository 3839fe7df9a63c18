"""Every decoder accepts its valid seeds, and raises only its declared exceptions on corrupt input."""

from __future__ import annotations

import contextlib
from types import ModuleType

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from fastkv.wire import backup, client, peer, transactions, watches
from tests.core.strategies import damaged
from tests.fuzz import decoders
from tests.fuzz.decoders import DECODERS, Decoder

each = pytest.mark.parametrize("decoder", DECODERS.values(), ids=DECODERS)


@each
def test_valid_input_is_accepted(decoder: Decoder) -> None:
    for seed in decoder.seeds:
        decoder.decode(seed)


@each
@settings(max_examples=150, suppress_health_check=list(HealthCheck))
@given(data=st.data())
@pytest.mark.integration
def test_corrupt_input_is_rejected_cleanly_or_accepted(decoder: Decoder, data: st.DataObject) -> None:
    body = data.draw(damaged(st.sampled_from(decoder.seeds)) | st.binary(max_size=100))
    with contextlib.suppress(*decoder.refusals):
        decoder.decode(body)


@pytest.mark.parametrize("module", [backup, client, peer, transactions, watches], ids=lambda module: module.__name__)
def test_no_decoder_of_the_protocol_is_left_out(module: ModuleType) -> None:
    name = module.__name__.rpartition(".")[2]
    with open(decoders.__file__) as file:
        source = file.read()
    there = {function for function in vars(module) if function.startswith("decode_")}
    assert {function for function in there if f"{name}.{function}" not in source} == LEFT_OUT.get(name, set())


LEFT_OUT = {
    "client": {"decode_revision", "decode_stale_prefix", "decode_write_result"},
    "watches": {"decode_leases_at", "decode_record"},
}
"""They take numbers at fixed places, behind a length that was looked at."""
