"""The checks of the release workflow. tests/e2e/test_packages.py builds its packages."""

import re
import runpy
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import yaml
from packaging.version import Version

from fastkv.version import __version__

ROOT = Path(__file__).parents[1]
disagreements = runpy.run_path(str(ROOT / "scripts/release.py"))["disagreements"]
CHART = "deploy/helm/fastkv/Chart.yaml"
RELEASE = {
    "fastkv/version.py": '__version__ = "1.2.0"\nPROTOCOL_VERSION = 12\n',
    "CHANGELOG.md": "# Changelog\n\n## [1.2.0] - 2030-01-31\n\nAdds protocol version 12.\n",
    "docs/upgrades.md": "| 11 | 1.1.0 | a |\n| 12 | 1.2.0 | b |\n",
    CHART: "version: 1.2.0\nappVersion: 1.2.0\n",
}


@pytest.mark.parametrize(
    ("file", "old", "new"),
    [
        ("fastkv/version.py", "1.2.0", "1.2.0.dev0"),
        ("fastkv/version.py", "1.2.0", "1.2.1"),
        ("CHANGELOG.md", "[1.2.0] - 2030-01-31", "[Unreleased]"),
        ("CHANGELOG.md", "version 12", "version 11"),
        ("docs/upgrades.md", "1.2.0", "unreleased"),
        ("docs/upgrades.md", "| 12 | 1.2.0 | b |", ""),
        (CHART, "appVersion: 1.2.0", "appVersion: 1.1.0"),
    ],
)
def test_a_file_that_disagrees_is_named(tmp_path, file, old, new):
    for name, text in RELEASE.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert not list(disagreements(tmp_path, "v1.2.0"))
    (tmp_path / file).write_text(RELEASE[file].replace(old, new))
    assert file in next(disagreements(tmp_path, "v1.2.0"))


def test_this_checkout_can_be_released_unless_it_is_a_development_version():
    assert bool(list(disagreements(ROOT, f"v{__version__}"))) == Version(__version__).is_devrelease
    chart = yaml.safe_load((ROOT / CHART).read_text())
    assert (Version(chart["version"]), chart["appVersion"]) == (Version(__version__), __version__)


def test_the_package_the_scripts_and_the_images_agree_on_the_python_version():
    version = (ROOT / ".python-version").read_text().strip()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    assert project["project"]["requires-python"] == f">={version}"
    assert f"Programming Language :: Python :: {version}" in project["project"]["classifiers"]
    assert project["tool"]["cibuildwheel"]["build"] == f"cp{version.replace('.', '')}-manylinux_*"
    assert f"MINIMUM_PYTHON={version} " in (ROOT / "scripts/lib.sh").read_text()
    files = [ROOT / "Dockerfile", *ROOT.glob(".github/workflows/*.yml")]
    assert {found for file in files for found in re.findall(r"python:?(3\.\d+)", file.read_text())} == {version}


@pytest.mark.long
@pytest.mark.needs("actionlint")
def test_the_workflows_are_valid():
    assert subprocess.run(["actionlint"], cwd=ROOT, check=False).returncode == 0


@pytest.mark.integration
def test_a_skipped_test_fails_a_release(tmp_path):
    for name, code in {
        "module": "pytest.importorskip('absent')",
        "marked": "@pytest.mark.skipif(True, reason='no root')\ndef test(): pass",
        "late": "def test(): pytest.skip('no Docker')",
        "speed": "@pytest.mark.may_skip\ndef test(): pytest.skip('another machine')",
    }.items():
        (tmp_path / f"test_{name}.py").write_text(f"import pytest\n{code}\n")
    steps = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]["integration"]["steps"]
    of_a_release = steps[-1]["run"].removeprefix("./scripts/test.sh --all").split()
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--continue-on-collection-errors", tmp_path]
    for options, status, summary in ([], 0, "4 skipped"), (of_a_release, 1, "1 failed, 1 skipped,.* 2 errors"):
        done = subprocess.run([*command, *options], cwd=ROOT, capture_output=True, text=True, check=False)
        assert done.returncode == status
        assert re.search(summary, done.stdout), done.stdout
