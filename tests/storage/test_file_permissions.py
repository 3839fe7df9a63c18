"""Opening a data directory makes it private, also on volumes that the node does not own."""

import os
import stat

import pytest

from fastkv.errors import WrongDirectory
from fastkv.storage.directory import DataDirectory

NOBODY = 65534


def reopen(path, node_id="node-1"):
    DataDirectory.open(path, cluster="c", node_id=node_id).close()


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.fixture
def old(tmp_path):
    """A data directory with the modes of release 0.6."""
    path = tmp_path / "volume" / "node-1"
    reopen(path)
    (path / "damaged-1" / "store").mkdir(parents=True)
    for name in ("wal/1.wal", "store/data.mdb", "damaged-1/store/data.mdb"):
        (path / name).write_text("secret")
    for each in (path.parent, *path.parent.rglob("*")):
        each.chmod(0o755 if each.is_dir() else 0o644)
    return path


def test_an_existing_directory_is_tightened_but_not_its_volume(old):
    reopen(old)
    assert {(each.is_dir(), mode(each)) for each in old.parent.rglob("*")} == {(True, 0o700), (False, 0o600)}
    assert mode(old.parent) == 0o755


def test_a_log_on_another_disk_is_tightened_but_no_other_link_is_followed(old, tmp_path):
    (old / "wal").symlink_to((old / "wal").rename(tmp_path / "fast"))
    (tmp_path / "shared").mkdir()
    (tmp_path / "shared").chmod(0o755)
    (old / "notes").symlink_to(tmp_path / "shared")
    reopen(old)
    assert (mode(tmp_path / "fast"), mode(tmp_path / "fast/1.wal"), mode(tmp_path / "shared")) == (0o700, 0o600, 0o755)


def test_another_nodes_directory_is_not_changed(old):
    with pytest.raises(WrongDirectory):
        reopen(old, "node-2")
    assert mode(old) == 0o755


@pytest.mark.skipif(os.geteuid() != 0, reason="changing the user needs root")
@pytest.mark.parametrize(("owner", "others", "result", "is_reported"), [
    (NOBODY, 0o5, 0o2700, False), (0, 0o0, 0o2770, False), (0, 0o5, 0o2775, True),
])  # fmt: skip
def test_a_volume_that_is_shared_through_a_group(old, monkeypatch, caplog, owner, others, result, is_reported):
    """As with Kubernetes' fsGroup: root owns the volume, and an earlier user may own the data."""
    for each in (old.parent, *old.parent.rglob("*")):
        os.chown(each, 0 if each == old.parent else owner, NOBODY)
        each.chmod(0o2770 | others if each.is_dir() else 0o660)
    old.parent.parent.chmod(0o755)
    monkeypatch.chdir(old.parent)
    monkeypatch.setattr("fastkv.storage.directory._sync_parents", lambda _: None)    # pytest's directories are root's
    os.setegid(NOBODY)
    os.seteuid(NOBODY)
    try:
        reopen(old.relative_to(old.parent))
    finally:
        os.seteuid(0)
        os.setegid(0)
    assert (mode(old), mode(old.parent)) == (result, 0o2770 | others)
    assert ("every local user" in caplog.text) == is_reported
