"""Invariants on both sides of the log: what cannot be applied is not logged, and is refused before any change."""

import struct

import pytest

from fastkv._core.codes import Kind
from fastkv._core.state.apply import CorruptEntry, Table
from tests.core.redis.local import LocalEngine, single_entry
from tests.reference.effects import EFFECT, ENDS_REVISION, HAS_LEASE, HEADER, WRITE

FAILED = b"-ERR internal error; nothing was changed"


def record(lease=0):
    return struct.pack("<4Q", 1, 1, 1, lease) + bytes(100)


def test_an_argument_beyond_the_last_is_not_read():
    with pytest.raises(AssertionError, match="no argument"):
        LocalEngine().engine.run_local([b"get"], 0)


@pytest.mark.parametrize(
    "command", ["rename orphan k", f"pop:return {'h' * 70_000} 1", "quota:set 255 0 1"], ids=["lease", "key", "quota"]
)
def test_a_change_that_could_not_be_applied_fails_its_request(command):
    store = {b"orphan": record(lease=7)}
    engine = LocalEngine(tables=(Table(store.get), Table(store.get)))
    before = engine.table.state_hash
    assert engine(command).startswith(FAILED)
    assert engine.table.state_hash == before


def test_a_request_that_fails_while_its_effects_are_encoded_leaves_none():
    reads = [record()]      # the second read, for the patch, fails
    table = Table(lambda key: reads.pop() if key == b"stored" else None)
    engine = LocalEngine(tables=(table, Table({}.get)))
    assert engine.multi("set k v", "append stored v").startswith(FAILED)
    assert engine.follower.get(b"k") is None


@pytest.mark.parametrize(("key_type", "lease"), [(7, 0), (0, 7)], ids=["unknown type", "missing lease"])
def test_an_invalid_entry_is_refused_before_any_change(key_type, lease):
    effects = EFFECT.pack(WRITE, 0, 0, 0, 1, 0) + b"a"
    effects += EFFECT.pack(WRITE, ENDS_REVISION | HAS_LEASE, key_type, 0, 1, 0) + struct.pack("<Q", lease) + b"b"
    table = Table({}.get)
    with pytest.raises(CorruptEntry):
        table.apply(single_entry(Kind.ENTRY_EFFECTS, HEADER.pack(0, 0, len(effects)) + effects), 0, 1, 1)
    assert table.key_count == 0
