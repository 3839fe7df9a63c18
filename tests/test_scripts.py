"""The shell scripts: what they do before anything is installed, what they say of a machine that lacks something, and
what they keep in .venv. What comes after, `fastkv cluster`, has its tests in tests/cli."""

import os
import shutil
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from tests.cli.conftest import free_range

ROOT = Path(__file__).parent.parent
SCRIPTS = sorted([*(ROOT / "scripts").glob("*.sh"), ROOT / ".ci/run"])
VENV = ROOT / ".venv"
LIMIT_S = 60

BASICS = ("bash", "basename", "cat", "cut", "dirname", "env", "id", "rm", "sed", "sha256sum", "tail")
"""What a script may use before it has looked for anything: bash and the coreutils."""


@pytest.fixture
def bare(tmp_path: Path) -> Path:
    """A directory of commands with the basics and nothing else, to be a PATH; tests add what they want found."""
    directory = tmp_path / "bin"
    directory.mkdir()
    for name in BASICS:
        (directory / name).symlink_to(str(shutil.which(name)))
    return directory


def add(directory: Path, name: str, body: str) -> None:
    command = directory / name
    command.write_text(f"#!/usr/bin/env bash\n{body}\n")
    command.chmod(0o755)


def bash(script: str, path: Path, **environ: str) -> subprocess.CompletedProcess[str]:
    """Run lines of bash with the library loaded from a copy of the project at `path.parent/project`."""
    project = path.parent / "project"
    if not project.exists():
        (project / "fastkv").mkdir(parents=True)
        shutil.copytree(ROOT / "scripts", project / "scripts")
        for name in ("pyproject.toml", "setup.py", "fastkv/version.py"):
            shutil.copy(ROOT / name, project / name)
        (project / "fastkv/_core").mkdir()
        for name in ("codes.pyx", "codes.pxd"):
            shutil.copy(ROOT / "fastkv/_core" / name, project / "fastkv/_core" / name)
    return subprocess.run(
        ["bash", "-c", f'set -euo pipefail; source "$1/scripts/lib.sh"; {script}', "a-script", str(project)],
        env={"PATH": str(path), "HOME": str(path), **environ},
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )


GOOD_PYTHON = 'case "$*" in *ensurepip*) exit 0 ;; *Python.h*) exit 0 ;; *-dev*) echo python3.99-dev ;; esac'


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.name)
def test_bash_can_parse_the_script(path: Path) -> None:
    subprocess.run(["bash", "-n", str(path)], check=True)


@pytest.mark.parametrize("name", [
    "benchmark.sh", "chaos-test.sh", "docs.sh", "fuzz.sh", "provide.sh", "start-cluster.sh", "stop-cluster.sh",
    "test.sh",
])  # fmt: skip
def test_help_needs_nothing_and_builds_nothing(name: str, bare: Path) -> None:
    result = subprocess.run(
        [str(ROOT / "scripts" / name), "--help"], env={"PATH": str(bare)}, capture_output=True, text=True, check=True
    )
    assert f"scripts/{name}" in result.stdout
    assert "set -euo" not in result.stdout


def test_a_missing_python_or_compiler_is_reported_in_one_line(bare: Path) -> None:
    result = bash("install_fastkv", bare)
    assert result.returncode == 1
    assert result.stderr.count("\n") == 1
    assert "missing: Python 3.14, with pip and venv. Get it with `uv python install 3.14`" in result.stderr
    assert "A C compiler is missing too: sudo apt-get install gcc libc6-dev" in result.stderr


def test_an_old_python_is_as_good_as_none(bare: Path) -> None:
    add(bare, "cc", "exit 0")
    add(bare, "python3", "exit 1")
    result = bash("install_fastkv", bare)
    assert result.returncode == 1
    assert "missing: Python 3.14, with pip and venv." in result.stderr
    assert "compiler" not in result.stderr


@pytest.mark.parametrize("default", ["exit 1", GOOD_PYTHON], ids=["older", "newer"])
def test_the_tested_python_is_preferred_to_the_default_one(bare: Path, default: str) -> None:
    add(bare, "python3", default)
    add(bare, "python3.14", GOOD_PYTHON)
    assert bash('find_python && echo "$PYTHON"', bare).stdout == f"{bare}/python3.14\n"
    assert bash('find_python && echo "$PYTHON"', bare, PYTHON="/no/such/python").stdout == f"{bare}/python3.14\n"


def test_missing_headers_are_named_for_that_python(bare: Path) -> None:
    add(bare, "cc", "exit 0")
    add(bare, "python3", GOOD_PYTHON.replace("*Python.h*) exit 0", "*Python.h*) exit 1"))
    result = bash("install_fastkv", bare)
    assert result.returncode == 1
    assert "missing: Python's headers (Python.h)." in result.stderr
    assert "apt-get install python3.99-dev" in result.stderr


@pytest.mark.skipif(os.geteuid() != 0, reason="only root installs")
def test_root_installs_what_is_missing(bare: Path) -> None:
    add(bare, "apt-get", f'echo "$*" >> {bare}/asked; case $1 in install) touch {bare}/jq; chmod +x {bare}/jq ;; esac')
    for name in ("touch", "chmod"):
        (bare / name).symlink_to(str(shutil.which(name)))
    lines = 'need jq "jq itself" command -v jq; provide; need jq "jq itself" command -v jq; provide; echo there'
    result = bash(lines, bare)
    assert result.stdout == "there\n", result.stderr
    assert (bare / "asked").read_text().splitlines() == ["update -qq", "install -y -qq --no-install-recommends jq"]
    assert "installing jq itself" in result.stderr


def test_a_compiler_that_does_not_work_is_reported_before_anything_is_installed(bare: Path) -> None:
    add(bare, "cc", "echo 'stdio.h: No such file' >&2; exit 1")
    add(bare, "python3", GOOD_PYTHON)
    result = bash("install_fastkv", bare)
    assert result.returncode == 1
    assert "stdio.h: No such file" in result.stderr
    assert "cannot build a program" in result.stderr
    assert "creating" not in result.stderr


def test_another_system_is_pointed_to_docker_and_the_client(bare: Path) -> None:
    result = bash("OSTYPE=darwin24; install_fastkv", bare)
    assert result.returncode == 1
    assert "the fastkv server runs only on Linux" in result.stderr


def test_the_first_start_installs_no_system_package(bare: Path) -> None:
    add(bare, "apt-get", f"echo called > {bare}/asked")
    assert bash("install_fastkv", bare).returncode == 1
    assert not (bare / "asked").exists()


FAKE_VENV_PYTHON = """
record() { echo "$1" >> "$(dirname "$0")/calls"; }
case "$*" in
    -VV) echo 'Python 3.99' ;;
    *tomllib*) echo pip.whl; echo cython ;;
    *needs_build*) exit "${MYPYC_STATUS:-0}" ;;
    *'pip install'*) record "pip ${*: -1}"; exit "${PIP_STATUS:-0}" ;;
    *build_ext*)
        record "build${FASTKV_ONLY:+ $FASTKV_ONLY}"
        printf '%s\\n' '[ 9/20] a' '[10/20] b' 'a detail'; exit "${BUILD_STATUS:-0}" ;;
esac
"""


@pytest.fixture
def project(bare: Path) -> Path:
    """A copy of the project on a machine with all prerequisites, whose .venv records what it is asked to do."""
    add(bare, "cc", "cat >/dev/null")
    add(bare, "python3", GOOD_PYTHON)
    bash("true", bare)  # creates the copy
    project = bare.parent / "project"
    (project / ".venv/bin").mkdir(parents=True)
    add(project / ".venv/bin", "python", FAKE_VENV_PYTHON)
    return project


def test_an_environment_with_an_older_python_is_replaced(bare: Path, project: Path) -> None:
    add(project / ".venv/bin", "python", f'case "$*" in *version_info*) exit 1 ;; esac{FAKE_VENV_PYTHON}')
    add(bare, "python3.14", 'case "$*" in "-m venv"*) echo "$*" ;; esac')
    assert bash("install_fastkv", bare).stdout == f"-m venv --without-pip --clear {project}/.venv\n"


def test_only_what_has_changed_is_installed_or_built(bare: Path, project: Path) -> None:
    def calls(script: str) -> set[str]:
        result = bash(script, bare)
        assert result.returncode == 0, result.stderr
        record = project / ".venv/bin/calls"
        lines = record.read_text().splitlines() if record.exists() else []
        record.unlink(missing_ok=True)
        return {line.replace(str(project), ".") for line in lines}

    def change(name: str) -> None:
        with (project / name).open("a") as source:
            source.write("\n# changed\n")

    assert calls("install_fastkv") == {"pip cython", "pip .", "build"}
    assert calls("install_fastkv") == set()
    assert calls("install_fastkv chaos") == {"pip .[chaos]"}
    assert calls("install_fastkv docs") == {"pip .[docs]"}
    assert calls("install_fastkv; install_fastkv chaos; install_fastkv docs") == set(), "one does not undo another"
    assert calls("install_fastkv dev") == {"pip .[dev]"}
    assert calls("install_fastkv postgres") == set(), "dev includes all others"
    change("fastkv/config.py")
    assert calls("install_fastkv dev") == set(), "Python sources are used in place"
    change("fastkv/_core/codes.pyx")
    assert calls("install_fastkv dev") == {"build"}
    change("pyproject.toml")
    assert calls("install_fastkv dev") == {"pip cython", "pip .[dev]", "build"}
    edited = "export MYPYC_STATUS=1"
    assert calls(f"{edited}; install_fastkv dev core") == set()
    change("fastkv/_core/codes.pyx")
    assert calls(f"{edited}; install_fastkv dev core") == {"build core"}
    assert calls(f"{edited}; install_fastkv dev") == {"build"}
    (project / ".venv/fastkv-stamp").unlink()
    assert "build" in calls("install_fastkv dev core"), "the first build is complete"


def test_a_build_shows_its_progress(bare: Path, project: Path) -> None:
    shown = bash("install_fastkv", bare).stderr
    assert "[10/20] b" in shown
    assert "a detail" not in shown
    assert "a detail" in (project / ".venv/build.log").read_text()


@pytest.mark.parametrize(
    ("failing", "reported"),
    [("BUILD_STATUS", ["a detail", "building fastkv failed"]), ("PIP_STATUS", ["installing the build tools failed"])],
)
def test_a_failed_installation_is_not_remembered(bare: Path, project: Path, failing: str, reported: list[str]) -> None:
    result = bash("install_fastkv", bare, **{failing: "1"})
    assert result.returncode == 1
    assert [text for text in reported if text not in result.stderr] == []
    assert not (project / ".venv/fastkv-stamp").exists()


def run_test_script(
    bare: Path, project: Path, *arguments: str, also: str = ""
) -> tuple[subprocess.CompletedProcess[str], list[str]]:
    """Run scripts/test.sh with tools that record their calls and run `also`; pytest fails if given `--fail`."""
    for name in ("grep", "ln", "mkdir", "mktemp", "nproc", "paste"):
        (bare / name).symlink_to(str(shutil.which(name)))
    assert bash("install_fastkv dev", bare).returncode == 0
    record = project / "tools"
    for name in ("python", "ruff", "shellcheck", "mypy"):
        add(project / ".venv/bin", name, f"""[[ $1 != -VV ]] || {{ echo 'Python 3.99'; exit; }}
            [[ $1 == -c ]] || echo "{name} $*" >> {record}
            {also}
            [[ $* != *--fail ]]""")
    (project / "tests/raft").mkdir(parents=True)
    command = [str(project / "scripts/test.sh"), *arguments]
    done = subprocess.run(command, cwd=project, env={"PATH": str(bare)}, capture_output=True, text=True, check=False)
    return done, record.read_text().splitlines() if record.exists() else []


def test_the_short_tier_needs_no_other_program(bare: Path, project: Path) -> None:
    done, calls = run_test_script(bare, project)
    assert done.returncode == 0, done.stderr
    assert {call.split()[0] for call in calls} == {"python", "ruff", "shellcheck", "mypy"}
    assert {word for call in calls for word in call.split() if word.startswith("--tier")} == {"--tier=short"}


def test_a_path_runs_only_those_tests(bare: Path, project: Path) -> None:
    done, calls = run_test_script(bare, project, "tests/raft", "-k", "tests")
    assert done.returncode == 0, done.stderr
    [call] = calls
    assert call.startswith(f"python -m pytest -q -m not interpreted {project}/tests/raft -k tests --missing-programs=")


@pytest.mark.parametrize("has_micromamba", [True, False])
def test_a_path_gets_only_the_programs_that_it_lacks(bare: Path, project: Path, has_micromamba: bool) -> None:
    if has_micromamba:
        add(bare, "micromamba", f'echo "${{*: -1}}" >> {bare}/asked')
    lacks_redis = 'last=${*: -1}; [[ $last != --missing-programs=* ]] || echo redis-server-7.4 > "${last#*=}"'
    done, calls = run_test_script(bare, project, "tests/raft", also=lacks_redis)
    assert done.returncode == 0, done.stderr
    assert calls[1:] == [f"python -m pytest -q -m not interpreted {project}/tests/raft"]
    if has_micromamba:
        assert (bare / "asked").read_text() == "redis-server=7.4\n"
    else:
        assert "Install micromamba" in done.stderr


def test_a_path_runs_edited_modules_without_mypyc(bare: Path, project: Path) -> None:
    edited = '[[ $* != *needs_build* ]] || exit 1; [[ $1 == -c ]] || echo "interpreted=$FASTKV_INTERPRETED"'
    done, calls = run_test_script(bare, project, "tests/raft", also=edited)
    assert "interpreted=1" in done.stdout
    assert [call.split()[2] for call in calls] == ["pytest"]


@pytest.mark.long
def test_the_hash_tests_lack_only_the_reference(bare: Path, tmp_path: Path) -> None:
    listing = tmp_path / "missing"
    tests = "tests/core/redis/commands/test_hashes_and_sets.py"
    command = [sys.executable, "-m", "pytest", f"--missing-programs={listing}", tests]
    environ = {"PATH": str(bare), "XDG_CACHE_HOME": str(tmp_path)}
    done = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert "no tests ran" in done.stdout
    assert listing.read_text() == "redis-server-7.4\n"


def test_a_failed_step_fails_the_run_also_in_the_background(bare: Path, project: Path) -> None:
    (project / "tests").mkdir(exist_ok=True)
    (project / "tests/test_patched.py").write_text("pytestmark = pytest.mark.interpreted\n")
    done, _ = run_test_script(bare, project, "--quick", "--fail")
    assert done.returncode == 1
    failed = done.stderr.strip().partition("failed: ")[2].split("; ")
    assert set(failed) == {"short tests", "tests on interpreted sources"}


@pytest.mark.parametrize(("version", "installs"), [("v18.20.4", True), ("v26.0.0", False), ("v100.1.0", False)])
def test_an_old_node_is_replaced(bare: Path, version: str, installs: bool) -> None:
    add(bare, "node", f"echo {version}")
    add(bare, "npm", "exit 0")
    add(bare, "micromamba", 'echo "$*"')
    result = bash(f"{ROOT}/scripts/provide.sh node", bare)
    assert result.returncode == 0, result.stderr
    assert (f"conda-forge nodejs={(ROOT / '.node-version').read_text()}" in result.stderr) == installs


def test_the_integration_tier_names_the_programs_that_it_cannot_install(bare: Path, project: Path) -> None:
    done, calls = run_test_script(bare, project, "--integration")
    assert (done.returncode, calls) == (1, [])
    assert "Redis (redis-server)" in done.stderr
    assert "PHP with phpredis" in done.stderr


def test_the_previous_release_is_built_while_programs_are_installed(bare: Path, project: Path) -> None:
    for name in ("nice", "sleep"):
        (bare / name).symlink_to(str(shutil.which(name)))
    waits = f"for ((n = 0; n < {LIMIT_S}00; n++)); do [[ -s {project}/tools ]] && exit; sleep 0.01; done; exit 1"
    add(project / "scripts", "provide.sh", waits)
    _, calls = run_test_script(bare, project, "--integration-only")
    assert calls[0] == "python -m tests.fixtures.checkouts"
    assert " -m alone" in calls[1]


def test_stop_without_an_installation_has_nothing_to_stop(bare: Path) -> None:
    bash("true", bare)
    script = bare.parent / "project/scripts/stop-cluster.sh"
    result = subprocess.run([str(script)], env={"PATH": str(bare)}, capture_output=True, text=True, check=False)
    assert result.returncode == 0
    assert "nothing to stop" in result.stderr


def test_start_passes_on_its_options_and_the_project_s_defaults(bare: Path, project: Path, tmp_path: Path) -> None:
    add(project / ".venv/bin", "fastkv", 'printf "%s\\n" "$@"')

    def given(*arguments: str, **environ: str) -> list[str]:
        elsewhere = tmp_path / "else where"
        elsewhere.mkdir(exist_ok=True)
        return subprocess.run(
            [str(project / "scripts/start-cluster.sh"), *arguments],
            cwd=elsewhere, env={"PATH": str(bare), **environ}, stdout=subprocess.PIPE, text=True, check=True,
        ).stdout.splitlines()  # fmt: skip

    config, data = str(project / "config/multi-node-cluster.yaml"), str(project / "data/cluster")
    assert given() == ["cluster", "up", "--config", config, "--data-dir", data]
    assert given("--data-dir", "a b", "--clean")[6:] == ["--data-dir", "a b", "--clean"]
    assert given("--config", "own.yaml") == ["cluster", "up", "--config", "own.yaml"]
    assert given(KV_DATA_DIR="/d", KV_CONFIG="/c")[2:] == ["--config", "/c", "--data-dir", "/d"]


@pytest.mark.long
@pytest.mark.e2e
@pytest.mark.skipif(not VENV.exists(), reason="scripts/test.sh makes .venv")
def test_start_detached_talk_and_stop(tmp_path: Path) -> None:
    """The promise of the README, on other ports, from another directory: a cluster that answers, and is gone after."""
    base = free_range(10)
    data = tmp_path / "data"
    start = [
        str(ROOT / "scripts/start-cluster.sh"), "--detach", "--data-dir", "data",
        "--base-raft-port", str(base), "--base-http-port", str(base + 5),
    ]  # fmt: skip
    stop = [str(ROOT / "scripts/stop-cluster.sh"), "--data-dir", "data"]
    environ = {key: value for key, value in os.environ.items() if not key.startswith(("KV_", "RAFT_"))}
    try:
        up = subprocess.run(start, cwd=tmp_path, env=environ, capture_output=True, text=True, timeout=600, check=False)
        assert up.returncode == 0, up.stdout + up.stderr
        for i, method in enumerate(("PUT", "GET", "GET")):
            request = urllib.request.Request(
                f"http://127.0.0.1:{base + 5 + i}/kv/greeting", b"hello" if method == "PUT" else None, method=method
            )
            with urllib.request.urlopen(request, timeout=LIMIT_S) as answer:
                assert answer.status in (200, 201)
        assert (data / "node-1").is_dir()
    finally:
        down = subprocess.run(stop, cwd=tmp_path, env=environ, capture_output=True, text=True, check=False)
    assert down.returncode == 0
    assert [f"node-{i}: stopped" in down.stdout for i in (1, 2, 3)] == [True] * 3, down.stdout
    with socket.socket() as probe:
        assert probe.connect_ex(("127.0.0.1", base)) != 0, "somebody still listens"


def test_dependencies_have_licences() -> None:
    listed = subprocess.run([sys.executable, str(ROOT / "scripts/dependencies.py")], capture_output=True, text=True)
    assert listed.returncode == 0, listed.stderr
    packages = {line.split()[0].lower(): line.split(maxsplit=2)[2] for line in listed.stdout.splitlines()}
    assert {"fastkv-raft", "uvloop", "lmdb", "cryptography", "cffi"} <= packages.keys()
    assert "mypy" not in packages, "that is for developers"
    assert "unknown" not in packages.values()
