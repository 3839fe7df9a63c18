"""The state machine on the durable stores: restarts, and growth of the LMDB map."""

import random
import shutil
from pathlib import Path

import pytest

from fastkv._core.codes import Kind
from fastkv.errors import CursorExpired
from tests.kv.machine import NEVER, delete, put
from tests.kv.restartable import RestartableState
from tests.reference.state_machine import State, StateCopy
from tests.storage.postgres.engines import Engine


def random_entry(rng: random.Random) -> tuple[int, bytes]:
    key = rng.choice([b"", b"shared-prefix/", b"k" * 508]) + bytes(rng.choices(b"ab\0", k=rng.randint(1, 3)))
    dice = rng.random()
    if dice < 0.05:
        return Kind.NOOP, b""
    return delete(key) if dice < 0.35 else put(key, bytes(rng.choice([0, 20, 9000])))


@pytest.mark.parametrize("seed", range(8))
def test_any_sequence_of_operations_matches_the_reference(tmp_path: Path, seed: int, engine: Engine) -> None:
    """Random work, checkpoints, listings and restarts; a restart replays the log from the applied index it finds.

    With PostgreSQL, the node's own file is lost at some of them.
    """
    rng = random.Random(seed)
    reference, log = State(), list[tuple[int, bytes]]()
    life = RestartableState(tmp_path, engine=engine)
    listing: tuple[bytes, bool, list[bytes], StateCopy] | None = None
    for _ in range(120):
        dice = rng.random()
        if dice < 0.6:
            entries = [random_entry(rng) for _ in range(rng.randint(1, 5))]
            log += entries
            assert life.apply(*entries) == reference.apply(entries)
        elif dice < 0.7 and not life.checkpointer.is_writing:
            life.checkpointer.start()
        elif dice < 0.78:
            life.finish_checkpoint()
        elif dice < 0.95:
            if listing is None:
                listing = b"", rng.random() < 0.5, [], reference.view()
            cursor, reverse, items, state = listing
            page = life.scan(cursor=cursor, limit=rng.randint(1, 4), reverse=reverse)
            items.append(page.items)
            assert page.revision == state.revision
            listing = (page.cursor, reverse, items, state) if page.cursor else None
            if not page.cursor:
                assert b"".join(items) == state.scan(b"", b"", NEVER, 0, reverse)[0]
        else:
            life.stop()  # a checkpoint under way may be in the store now, or not
            if lost := engine.postgres is not None and rng.random() < 0.5:
                shutil.rmtree(tmp_path)
            life, listing = RestartableState(tmp_path, engine=engine, lost=lost), None
            assert life.machine.applied_index <= len(log)
            if rest := log[life.machine.applied_index :]:
                life.apply(*rest)
        assert (life.machine.revision, life.machine.key_count) == (reference.revision, len(reference.records))
    assert life.contents() == [(key, record.encode()) for key, record in reference.view().items()]
    life.stop()


def test_writes_continue_while_a_client_scans_constantly(tmp_path: Path) -> None:
    """The map grows only while nothing is read through it; but there is always a listing that is not finished."""
    life = RestartableState(tmp_path, map_bytes=1 << 17, memtable_bytes=300_000, retry_ticks=10)
    refused = expired = 0
    cursor = b""
    for _ in range(400):
        life.machine.tick()
        try:
            cursor = life.scan(cursor=cursor, limit=1).cursor
        except CursorExpired:
            cursor = b""
            expired += 1
        if life.machine.checkpointer.over_limit:
            refused += 1
        else:
            start = life.machine.applied_index
            life.apply(*(put(b"%06d" % (start + number), bytes(1000)) for number in range(10)))
        if life.machine.checkpointer.is_due:
            life.checkpointer.start()
            life.finish_checkpoint(may_fail=True)
    # 4 MB through a map of 128 KiB: it doubles some five times, each time after one try and at most a listing's end.
    assert life.machine.checkpointer.stored_index > 2500
    assert 1 <= expired <= 8
    assert refused <= 8 * 12
    life.stop()
