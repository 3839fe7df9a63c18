"""Hash slots, in Python and in the compiled core, and the resolution of claims to them."""

from dataclasses import replace
from itertools import product

import pytest
from redis.crc import key_slot

from fastkv._core.state.shards.slots import Slots
from fastkv.codec import prefix_end
from fastkv.model.shard_map import (
    ALL_SLOTS,
    Shard,
    ShardRecord,
    ShardStage,
    Split,
    descendants,
    format_slots,
    parse_slots,
    resolve,
    slot_of,
    slot_of_range,
    upper_half,
)
from fastkv.support.invariants import InvariantViolation

KEYS = [bytes(letters) for length in range(1, 6) for letters in product(b"{}a\xff", repeat=length)]


def test_both_implementations_hash_like_a_redis_client():
    for key in KEYS:
        assert slot_of(key) == key_slot(key)
        for shift in 0, 1:
            assert Slots(ShardRecord("", "", Shard("a", 1 << (key_slot(key) ^ shift)))).serves(key) == (not shift)


def test_a_prefix_has_a_slot_exactly_if_all_its_keys_share_it():
    for prefix in (key for key in KEYS if len(key) < 5):
        slots = {slot_of(key) for key in KEYS if key.startswith(prefix)}
        assert slot_of_range(prefix, prefix_end(prefix)) == (min(slots) if len(slots) == 1 else None)
    assert slot_of_range(b"{a}1", b"{b}") is slot_of_range(b"{a}1", b"") is None


def test_slots_as_people_type_them():
    assert format_slots(parse_slots("16383, 0 - 3,2-5 ,7")) == "0-5,7,16383"
    assert [format_slots(upper_half(parse_slots(text))) for text in ("0-2,10-11", "7")] == ["10-11", ""]


@pytest.mark.parametrize("text", ["16384", "-1", "5-4", "1,,2", "1..5", "half"])
def test_invalid_slots_are_named(text):
    with pytest.raises(ValueError, match="invalid slots '"):
        parse_slots(text)


def test_the_newest_claim_wins():
    claims = [Shard("a", 0b0111, 1), Shard("d", 0b0100, 2), Shard("lost", 0b1000, 1), Shard("restored", 0b1000, 3)]
    assert [(each.name, each.slots) for each in resolve(claims, taken=1)] == [("a", 2), ("d", 4), ("restored", 8)]


def test_descendants_include_later_splits_but_no_restored_shard():
    claims = [Shard("e", split_from="d"), Shard("d", split_from="a"), Shard("restored"), Shard("f", split_from="b")]
    assert [each.name for each in descendants("a", [*claims, Shard("a", split_from="e")])] == ["e", "d"]


def test_a_record_can_be_printed():
    assert repr(ShardRecord("", "", Shard("a", ALL_SLOTS), split=Split(ALL_SLOTS, 1))).count("0-16383") == 2


SERVING = ShardRecord("shop", "a", Shard("a", 0b011, 2), (Shard("b", 0b100, 5),))
RELEASED = replace(SERVING, split=Split(0b100, 9, "disk"))
RETIRED = replace(SERVING, own=Shard("a", 0, 2), former=SERVING.own)
YIELDED = replace(RETIRED, own=Shard("a", 0b001, 2))
VALID = {
    ShardStage.SERVING: SERVING,
    ShardStage.SPLITTING: replace(SERVING, split=Split(0b010, 9)),
    ShardStage.RELEASED: RELEASED,
    ShardStage.SWEEPING: replace(SERVING, sweeping=True),
    ShardStage.CANCELLED: replace(SERVING, own=Shard("d")),
    ShardStage.RETIRED: RETIRED,
    ShardStage.YIELDED: YIELDED,
}
INVALID = {
    "a slot has at most one owner": replace(SERVING, others=(Shard("b", 0b100), Shard("c", 0b100))),
    "another shard is listed once": replace(SERVING, others=(Shard("b", 0b100), Shard("b", 0b1000))),
    "no retirement is newer": replace(SERVING, retired=(Shard("c", 0b100, 3),)),
    "exactly at the release": replace(RELEASED, split=Split(0b010, 9, "disk")),
    "change their owner": replace(SERVING, split=Split(0b100, 9)),
    "moves some slots": replace(SERVING, split=Split(0, 9)),
    "leaves some slots": replace(SERVING, split=Split(0b011, 9)),
    "no keys are swept during a split": replace(RELEASED, sweeping=True),
    "without slots keeps its keys": replace(RETIRED, sweeping=True),
    "gains no slots": replace(RETIRED, own=replace(SERVING.own, slots=0b1000)),
    "yielded shard keeps its keys": replace(YIELDED, sweeping=True),
    "remembers its slots": replace(RETIRED, former=RETIRED.own),
}


@pytest.mark.parametrize("stage", VALID)
def test_a_record_shows_its_stage_and_does_not_store_it(stage):
    record = VALID[stage]
    record.check_invariants()
    assert record.stage is stage
    assert b"stage" not in record.encode()


@pytest.mark.parametrize("invariant", INVALID)
def test_an_invalid_record_is_decoded_but_fails_its_invariant(invariant):
    record = ShardRecord.decode(INVALID[invariant].encode())
    with pytest.raises(InvariantViolation, match=invariant):
        record.check_invariants()
