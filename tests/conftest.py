"""Shared test setup: the Hypothesis profile, tiers, the launcher, PostgreSQL, the storage engines and a small disk."""

import gc
import os
import re
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from fastkv import compiled
from fastkv.config import PostgresSettings
from tests.framework.launcher import Launcher
from tests.programs import SEARCH_PATH, describe_missing, find_missing
from tests.storage.postgres.engines import LMDB, Engine
from tests.storage.postgres.server import PASSWORD, Server
from tests.tiers import TIERS, has_no_short_test, needs_real_start, tier_of

# Use the same examples in every run, and no limit that depends on the machine's speed.
settings.register_profile(
    "fastkv", derandomize=True, database=None, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("fastkv")

LAUNCHER = pytest.StashKey[Launcher]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", action="append", choices=TIERS, help="run only this tier; may be repeated")
    parser.addoption("--no-skips", action="store_true", help="fail a test that would be skipped, as a release does")
    parser.addoption("--real-starts", action="store_true", help="run the real command in all tests, instead of forks")
    parser.addoption(
        "--missing-programs", type=Path, help="if the tests lack programs, list those in this file and run nothing"
    )


def pytest_configure(config: pytest.Config) -> None:
    os.environ["PATH"] = SEARCH_PATH
    config.stash[LAUNCHER] = launcher = Launcher()
    config.add_cleanup(launcher.close)
    launcher.install()


def refuse_skip(node, report):
    if report.skipped and node.config.getoption("no_skips") and not node.get_closest_marker("may_skip"):
        report.outcome, report.longrepr = "failed", f"--no-skips requires this test: {report.longrepr}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    return refuse_skip(item, (yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return refuse_skip(collector, (yield))


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keep the garbage collector from scanning the modules and the tests, which live until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    return True if config.getoption("tier") == ["short"] and has_no_short_test(collection_path) else None


@pytest.hookimpl(tryfirst=True)     # xdist reads the groups in its own hook
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if shared := [name for name, count in Counter(item.nodeid for item in items).items() if count > 1]:
        raise pytest.UsageError(f"several tests have the ID {shared[0]}, and xdist would run only one of them")
    for item in items:
        if item.nodeid.startswith("tests/console/"):        # Chromium would otherwise start once for each file
            item.add_marker(pytest.mark.xdist_group("console"))
        # The tests of one file often share a cluster, so they stay in one worker.
        if item.get_closest_marker("e2e") and not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(f"{item.path.parent.name}.{item.path.stem}"))
        # The timeout only detects hangs, and a test can take over four times as long beside the rest of this tier.
        if item.get_closest_marker("long") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(900))
    if tiers := config.getoption("tier"):
        others = {item for item in items if tier_of(item) not in tiers}
        config.hook.pytest_deselected(items=list(others))
        items[:] = [item for item in items if item not in others]


@pytest.hookimpl(tryfirst=True)     # xdist reports the tests in its own hook
def pytest_collection_finish(session: pytest.Session) -> None:
    if listing := session.config.getoption("missing_programs"):
        missing = {Path(program).name for item in session.items for program in find_missing(item)}
        if missing:
            listing.write_text("".join(f"{name}\n" for name in sorted(missing)))
            session.items.clear()


def pytest_runtest_setup(item: pytest.Item) -> None:
    item.config.stash[LAUNCHER].is_enabled = not (item.config.getoption("real_starts") or needs_real_start(item))
    if compiled.IN_USE and item.get_closest_marker("interpreted"):
        pytest.skip("it replaces a part of what is compiled: FASTKV_INTERPRETED=1")
    if missing := find_missing(item):
        # A tier must not pass without its tests.
        report = pytest.fail if item.config.getoption("tier") else pytest.skip
        report(describe_missing(missing[0]))


@pytest.fixture
def launcher(request: pytest.FixtureRequest) -> Launcher:
    return request.config.stash[LAUNCHER]


@pytest.fixture(scope="session", autouse=True)
def keep_cpu_priority() -> Iterator[None]:
    """Keep a `snapshot` command in this process from lowering its priority, which would starve all its later nodes."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("fastkv.cli.snapshot.NICE", 0)
        yield


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    """Start PostgreSQL. Its schemas persist across tests."""
    made = Server()
    yield made
    made.remove()


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.integration)])
def engine(request: pytest.FixtureRequest) -> Engine:
    """Provide each storage engine in turn. PostgreSQL gets a schema unique to the test."""
    if request.param == "lmdb":
        return LMDB
    server = request.getfixturevalue("server")
    schema = re.sub(r"\W", "_", request.node.name.lower())[-50:]
    return Engine(PostgresSettings(host="127.0.0.1", port=server.port, password=PASSWORD, schema=schema))


@pytest.fixture
def small_disk() -> Iterator[Path]:
    """Mount a 32 MiB file system that other users can also write to."""
    if os.geteuid() != 0:
        pytest.skip("a small file system can only be mounted by root: ENOSPC itself is not tested here")
    mounted = Path(tempfile.mkdtemp(prefix="fastkv-small-disk-"))
    done = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=32m", "fastkv-test", str(mounted)], capture_output=True, text=True
    )
    if done.returncode:
        mounted.rmdir()
        pytest.skip(f"a small file system cannot be mounted here, ENOSPC itself is not tested: {done.stderr.strip()}")
    try:
        yield mounted
    finally:
        subprocess.run(["umount", str(mounted)], check=True)
        mounted.rmdir()
