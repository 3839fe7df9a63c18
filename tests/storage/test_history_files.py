"""The history's files: recovery, retention, corruption, a full disk, and segments from other nodes."""

import os
import time

import pytest

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from tests.kv.machine import put
from tests.storage.history import HistoryNode

VALUE = bytes(10_000)
MIB = 1 << 20


def write(node, batches):
    """Write a hundred revisions for each batch, which take about 2 MB."""
    for _ in range(batches):
        node.apply(*(put(b"k%d" % (number % 10), VALUE) for number in range(100)))
        node.checkpoint()


def size_of(node):
    node.settle()
    return sum(file.stat().st_size for file in node.path.iterdir())


def load(node, after):
    return node.wait_for(lambda done: node.files.load(after, done))


def assert_readable(node):
    revision = node.files.oldest
    while revision < node.machine.revision:
        history, last = load(node, revision)
        assert history.compacted <= revision < last
        revision = last


def test_a_restart_keeps_the_changes_up_to_the_checkpoint_and_drops_those_that_the_log_repeats(tmp_path):
    node = HistoryNode(tmp_path)
    with node:
        write(node, 2)
        checkpointed_bytes = size_of(node)
        node.apply(*(put(b"later", VALUE) for _ in range(150)))
        assert size_of(node) > checkpointed_bytes
    with open(max(tmp_path.iterdir()), "ab") as file:
        file.write(b"a torn run")
    with node:
        assert (node.history.oldest, node.files.last, size_of(node)) == (0, 200, checkpointed_bytes)
        write(node, 1)
        assert_readable(node)


def test_a_checkpoint_waits_for_the_history(tmp_path):
    with HistoryNode(tmp_path) as node:
        node.apply(put(b"k"))
        node.machine.checkpointer.start()
        assert not node.store.pending
        assert node.store.meta.revision == 0
        node.settle()
        node.store.complete()
        assert (node.store.meta.revision, size_of(node) > 0) == (1, True)


def test_files_that_do_not_reach_the_store_are_dropped(tmp_path, caplog):
    node = HistoryNode(tmp_path)
    with node:
        write(node, 2)
    max(tmp_path.iterdir()).unlink()
    with node:
        assert (node.history.oldest, size_of(node)) == (200, 0)
    assert "does not join the store" in caplog.text


def test_the_oldest_segments_make_way_for_new_ones(tmp_path):
    with HistoryNode(tmp_path) as node:
        write(node, 12)
        assert 6 * MIB < size_of(node) == node.files.nbytes <= 8 * MIB
        assert 700 < node.history.oldest < 900
        assert_readable(node)


def test_old_segments_expire_also_after_a_restart(tmp_path):
    node = HistoryNode(tmp_path, age_s=3600)
    with node:
        write(node, 2)
    first, second, *_ = sorted(tmp_path.iterdir())
    os.utime(first, (0, time.time() - 3700))
    with node:
        node.machine.tick()
        assert node.history.oldest == int(second.stem)


def test_a_compaction_frees_the_segments_before_its_revision(tmp_path):
    with HistoryNode(tmp_path) as node:
        write(node, 3)
        node.apply((Kind.ENTRY_COMPACT, encode_command(Kind.ENTRY_COMPACT, b"", (290).to_bytes(8, "little"))))
        assert size_of(node) < 2 * MIB
        assert 200 <= node.history.oldest < 290


def test_the_history_shrinks_on_a_short_disk_and_grows_again(tmp_path, caplog):
    with HistoryNode(tmp_path) as node:
        write(node, 3)
        node.files.limit_disk(100 * MIB, -3 * MIB)
        assert 0 < size_of(node) < 3 * MIB
        node.files.limit_disk(100 * MIB, -100 * MIB)
        write(node, 1)
        assert (size_of(node), node.history.oldest) == (0, 400)
        node.files.limit_disk(100 * MIB, 100 * MIB)
        write(node, 1)
        assert node.history.oldest == 400
        assert_readable(node)
    assert caplog.text.count("lower history.disk_bytes") == 1


def test_a_full_disk_costs_the_history_but_no_checkpoint(small_disk, caplog):
    node = HistoryNode(small_disk / "history", limit_bytes=64 * MIB)
    with node:
        write(node, 24)
        assert node.store.meta.revision == 2400
        assert 0 < node.history.oldest < 2400
    assert "No space left" in caplog.text
    with node:
        assert_readable(node)


@pytest.mark.parametrize("fault", ["flipped", "truncated", "missing"])
def test_a_corrupt_segment_ends_the_history_there(tmp_path, caplog, fault):
    with HistoryNode(tmp_path) as node:
        write(node, 3)
        gaps = node.gaps
        _, file, following, *_ = sorted(tmp_path.iterdir())
        data = file.read_bytes()
        file.write_bytes(data[:5000] + b"!" + data[5001:] if fault == "flipped" else data[:-1])
        if fault == "missing":
            file.unlink()
        assert load(node, int(file.stem))[0] is None
        assert gaps == [int(following.stem)] == [node.history.oldest]
        assert_readable(node)
    assert f"{file} is corrupt" in caplog.text


def test_a_segment_of_another_node_is_cut_to_fit_and_verified(tmp_path):
    with HistoryNode(tmp_path / "source") as source, HistoryNode(tmp_path / "target") as target:
        write(source, 1)
        target.apply(*(put(b"k%d" % (number % 10), VALUE) for number in range(30)))
        target.checkpoint()
        target.files.restart(30)
        (segment,) = source.wait_for(lambda done: source.files.read_part(30, 0, 8 * MIB, done))
        corrupt = segment._replace(data=segment.data[:100] + b"!" + segment.data[101:])
        assert isinstance(target.wait_for(lambda done: target.files.prepend(corrupt, done))[0], ValueError)
        assert target.files.oldest == 30
        assert target.wait_for(lambda done: target.files.prepend(segment, done)) == (None,)
        assert target.files.nbytes == size_of(target) < segment.total_bytes
    with target:
        assert load(target, 0)[1] == 30
