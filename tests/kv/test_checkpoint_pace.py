"""A checkpoint speeds up only while the next memtable fills faster than the checkpoint is written."""

from itertools import islice

from fastkv._core.state.memory.memtable import Memtable
from fastkv.kv.checkpoint import Checkpoint
from fastkv.kv.store import StoreMeta


def test_a_checkpoint_keeps_pace_with_the_next_memtable():
    frozen, fullness = Memtable(), 0.0
    for number in range(100):
        frozen.write(b"%d" % number, bytes(32), 1)
    changes = Checkpoint(frozen, [], StoreMeta(), lambda: fullness).changes
    items = changes.data()
    assert not changes.urgent()
    fullness = 0.3
    assert changes.urgent()
    assert len(list(islice(items, 50))) == 50
    assert not changes.urgent()
    assert len(list(items)) == 50
    fullness = 0.9
    assert changes.urgent(), "the commit, too"
    assert len(list(changes.data())) == 100, "another try has all of them"
