"""Every decoder accepts its valid seeds, and raises only its declared exceptions on corrupt input."""

import random
import re
from pathlib import Path

import pytest

from fastkv import wire
from fastkv._core.codes import Status
from tests.fuzz.decoders import DECODERS
from tests.fuzz.redis_decoders import requests
from tests.fuzz.target import Decoder

LEFT_OUT = {
    "client.decode_revision", "client.decode_stale_prefix", "client.decode_write_result", "counter.decode_number",
    "commands.decode_refusal", "peer_requests.decode_history_part", "watches.decode_leases_at",
}  # fmt: skip
"""They check one length, and then read numbers at fixed offsets."""


def mutate(data: bytes, rng: random.Random) -> bytes:
    """Change, insert, delete or truncate, up to three times."""
    for _ in range(rng.randint(1, 3)):
        at, (removed, added) = rng.randint(0, len(data)), rng.choice([(1, 1)] * 5 + [(0, 4), (4, 0), (len(data), 0)])
        data = data[:at] + rng.randbytes(added) + data[at + removed :]
    return data


@pytest.mark.parametrize("decoder", DECODERS.values(), ids=DECODERS)
def test_valid_input_is_accepted_and_corrupt_input_does_no_harm(decoder: Decoder) -> None:
    seeds, rng = decoder.valid_inputs(), random.Random(0)
    for seed in seeds:
        decoder.run(seed, is_valid=True)
    for _ in range(50):
        decoder.run(mutate(rng.choice(seeds), rng))


@pytest.mark.parametrize(
    ("name", "valid", "invalid"),
    [("replication stream", b"EOF:ab", b"EOF:"), ("execute", b"\1\0a\1\0t", b"\1\0a\xff\0t")],
    ids=["empty end mark", "truncated permissions"],
)
def test_an_earlier_finding_does_no_harm(name: str, valid: bytes, invalid: bytes) -> None:
    seed = next(seed for seed in DECODERS[name].valid_inputs() if valid in seed)
    DECODERS[name].run(seed.replace(valid, invalid))


def test_a_truncated_denial_is_refused_like_any_truncated_reply():
    with pytest.raises(ValueError, match="denial of 0 bytes"):
        requests().deliver(bytes(4) + bytes([Status.PERMISSION_DENIED]), 0, 1)


@pytest.mark.parametrize("name", ["binary connection", "grpc connection"])
def test_the_requests_of_a_connection_reach_the_table(name: str) -> None:
    assert any(map(DECODERS[name].decode, DECODERS[name].valid_inputs()))


def test_no_decoder_of_the_protocol_is_left_out() -> None:
    targets = "".join(path.read_text() for path in Path(__file__).parent.glob("[!t]*.py"))
    decoders = {
        f"{path.stem}.{name}"
        for path in Path(wire.__file__).parent.glob("*.py")
        for name in re.findall(r"^def (decode_\w+)", path.read_text(), re.MULTILINE)
    }
    assert {name for name in decoders if name not in targets} == LEFT_OUT
