"""What setup.py decides to build. tests/e2e/test_packages.py builds, installs and runs the packages."""

import os
import re
import runpy
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tomllib
import zipfile
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.version import Version
from setuptools import Distribution, Extension

from fastkv.version import __version__

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parent.parent


@pytest.fixture
def source(tmp_path):
    """A copy of what a build needs, without anything that was built."""
    shutil.copytree(ROOT / "fastkv", tmp_path / "fastkv", ignore=shutil.ignore_patterns("*.so", "__pycache__"))
    for name in ("setup.py", "pyproject.toml", "MANIFEST.in", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path / name)
    return tmp_path


@pytest.fixture
def setup(monkeypatch):
    """The names that setup.py defines."""
    monkeypatch.chdir(ROOT)
    monkeypatch.delenv("FASTKV_CLIENT_ONLY", raising=False)
    return runpy.run_path("setup.py")


def run_setup(source, *arguments, **environ):
    inherited = {name: value for name, value in os.environ.items() if name not in ("CC", "FASTKV_CLIENT_ONLY")}
    command = [sys.executable, "setup.py", "--quiet", *arguments]
    return subprocess.run(command, cwd=source, env=inherited | environ, capture_output=True, text=True)


@pytest.mark.parametrize(
    ("lost", "named"), [("entry.pyx", "lacks sources of the compiled core: log/entry.pyx"), ("*.py[xi]", "all of them")]
)
def test_a_build_without_all_sources_fails(source, lost, named):
    for path in list(source.rglob(lost)):
        path.unlink()
    done = run_setup(source, "bdist_wheel")
    assert done.returncode != 0
    assert named in done.stderr


def test_a_build_that_is_given_no_options_uses_all_cpus(setup):
    """An editable installation passes no options."""
    build = setup["BuildExtensions"](Distribution())
    build.ensure_finalized()
    assert build.parallel == len(os.sched_getaffinity(0))


def test_without_a_compiler_the_wheel_is_pure_python(source):
    done = run_setup(source, "bdist_wheel", PATH=str(source))
    assert done.returncode == 0, done.stderr
    assert "building only the fastkv client: the server requires a C compiler" in done.stderr
    (wheel,) = (source / "dist").glob("*-py3-none-any.whl")
    names = zipfile.ZipFile(wheel).namelist()
    assert "fastkv/client/aio.py" in names
    assert not [name for name in names if name.endswith(".so")]


def test_a_source_distribution_made_without_a_compiler_has_the_server_s_sources(source):
    done = run_setup(source, "sdist", PATH=str(source))
    assert done.returncode == 0, done.stderr
    with tarfile.open(next((source / "dist").glob("*.tar.gz"))) as archive:
        packed = {name.partition("/")[2] for name in archive.getnames()}
    assert {str(path.relative_to(source)) for path in source.glob("fastkv/**/*.p[yx][xdi]")} <= packed


def test_modules_that_are_not_compiled_any_more_are_removed(setup, tmp_path):
    (tmp_path / "fastkv").mkdir()
    kept, obsolete = (tmp_path / "fastkv" / (name + sysconfig.get_config_var("EXT_SUFFIX")) for name in "ab")
    kept.touch()
    obsolete.touch()
    setup["remove_obsolete_modules"](tmp_path, [Extension("fastkv.a", [])])
    assert list((tmp_path / "fastkv").iterdir()) == [kept]


def test_a_build_that_requires_the_server_fails_without_a_compiler(source):
    done = run_setup(source, "bdist_wheel", PATH=str(source), FASTKV_CLIENT_ONLY="0")
    assert done.returncode != 0
    assert "cannot build the fastkv server: it requires a C compiler" in done.stderr


@pytest.mark.long
@pytest.mark.parametrize("compiler", ["false", "no-such-compiler"])
def test_a_failing_compiler_is_an_error(source, compiler):
    done = run_setup(source, "build_ext", "--inplace", CC=compiler, FASTKV_ONLY="codes")
    assert done.returncode != 0
    assert "compiling fastkv failed" in done.stderr


@pytest.mark.parametrize("platform", ["darwin", "win32"])
def test_other_systems_get_the_client_and_none_of_the_server_s_dependencies(setup, monkeypatch, platform):
    assert setup["builds_server"]()
    monkeypatch.setattr(sys, "platform", platform)
    assert not setup["builds_server"]()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    listed = map(Requirement, [*project["build-system"]["requires"], *project["project"]["dependencies"]])
    needed = {each.name for each in listed if not each.marker or each.marker.evaluate({"sys_platform": platform})}
    assert needed == {"setuptools", "anycrc", "click", "cryptography", "orjson", "pyyaml", "rich", "xxhash"}


def test_without_python_s_headers_only_the_client_is_built(setup, monkeypatch, tmp_path):
    monkeypatch.setattr(sysconfig, "get_path", lambda name: str(tmp_path))
    assert not setup["builds_server"]()


def test_the_hosted_workflow_has_the_history_where_it_builds_earlier_releases():
    jobs = yaml.safe_load((ROOT / ".github" / "workflows" / "ci.yml").read_text())["jobs"].values()
    (steps,) = [job["steps"] for job in jobs if any("--all" in step.get("run", "") for step in job["steps"])]
    (checkout,) = [step for step in steps if step.get("uses", "").startswith("actions/checkout")]
    assert checkout["with"]["fetch-depth"] == 0


def test_the_version_is_a_development_version_while_the_changelog_has_unreleased_changes():
    newest, released = re.findall(r"^## \[(.+?)\]", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[:2]
    assert Version(__version__) > Version(released)
    assert Version(__version__).is_devrelease if newest == "Unreleased" else __version__ == newest
