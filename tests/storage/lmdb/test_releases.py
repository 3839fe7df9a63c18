"""The supported releases of the lmdb package, and the format of a new store."""

import subprocess
import sys
import tomllib
from pathlib import Path

import lmdb
import pytest
from packaging.requirements import Requirement

from fastkv.errors import StorageError
from fastkv.storage.directory import DataDirectory
from fastkv.storage.lmdb.prepare import BROKEN_VERSIONS

PROJECT = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]


def test_the_requirements_exclude_every_unsupported_release() -> None:
    wanted = next(one for one in map(Requirement, PROJECT["dependencies"]) if one.name == "lmdb")
    assert not any(wanted.specifier.contains(release) for release in BROKEN_VERSIONS)
    assert wanted.specifier.contains(lmdb.__version__)


@pytest.mark.parametrize("release", BROKEN_VERSIONS)
def test_a_start_with_an_unsupported_release_touches_nothing(
    release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lmdb, "__version__", release)
    with pytest.raises(StorageError, match=f"lmdb {release} is not supported: .*pip install --upgrade lmdb"):
        DataDirectory.open(tmp_path / "data", cluster="c", node_id="n")
    assert not (tmp_path / "data").exists()


def test_the_environment_does_not_choose_the_format_of_a_new_store(tmp_path: Path) -> None:
    """LMDB_DEFAULT_LIB_VERSION is read once, when the package is imported."""
    script = f"""
import pathlib
from fastkv.storage.lmdb.verify import check_store
from fastkv.storage.lmdb.prepare import create
path = pathlib.Path({str(tmp_path)!r})
create(path)
assert not check_store(path / "data.mdb", content_limit_bytes=1 << 20).corruptions
"""
    subprocess.run([sys.executable, "-c", script], env={"LMDB_DEFAULT_LIB_VERSION": "1"}, check=True, timeout=60)
