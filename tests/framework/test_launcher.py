"""A fork behaves like the real command, on which most tests with processes rely."""

import json
import os
import resource
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from fastkv.cli.local_cluster.processes import ProcessRecord
from tests.framework import launcher as module
from tests.framework.cluster import eventually, running_cluster
from tests.framework.launcher import ROOT, is_fork

pytestmark = pytest.mark.e2e

FASTKV = [sys.executable, "-m", "fastkv"]
DESCRIBE_ITSELF = """
import json, os, signal, sys, threading
from pathlib import Path

status = dict(line.split(":\\t") for line in Path("/proc/self/status").read_text().splitlines())
print(json.dumps({
    "arguments": [sys.argv, sys.orig_argv, Path("/proc/self/cmdline").read_text().rstrip("\\0")],
    "environment": dict(os.environ), "directory": os.getcwd(), "limits": Path("/proc/self/limits").read_text(),
    "status": [status[name] for name in ("PPid", "Umask", "Threads", "SigIgn", "SigBlk", "SigCgt")],
    "leads": [os.getsid(0) == os.getpid(), os.getpgrp() == os.getpid()],
    "descriptors": {each.name: os.get_inheritable(int(each.name)) for each in list(Path("/proc/self/fd").iterdir())
                    if each.exists()},
    "input": [sys.stdin.seekable(), sys.stdin.read()],
}))
print("an error", file=sys.stderr)
sys.exit(7)
"""


@pytest.fixture(autouse=True)
def enabled(launcher):
    launcher.is_enabled = True


@pytest.fixture
def script(tmp_path, monkeypatch):
    """Return a function that turns Python code into a command which the launcher forks."""

    def write(code):
        (path := tmp_path / "script.py").write_text(code)
        monkeypatch.setattr(module, "SCRIPTS", {str(path)})
        return [sys.executable, "-P", path]

    return write


def run(command, *, forks=True, **options):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, **pipes, **options) as process:
        output, errors = process.communicate(b"a line\r\n")
    assert is_fork(process) == forks
    return process.returncode, output.decode(), errors.decode()


@pytest.mark.parametrize(
    "options", [{}, {"start_new_session": True, "umask": 0o027}, {"process_group": 0, "cwd": "/"}], ids=str
)
def test_a_fork_has_the_state_of_a_real_process(launcher, script, monkeypatch, options):
    command = [*script(DESCRIBE_ITSELF), "two words", "", "é"]
    run(command)
    monkeypatch.setenv("SET_AFTER_THE_TEMPLATE_STARTED", "1")
    with open(os.devnull) as passed:
        options = options | {"pass_fds": [passed.fileno()], "env": os.environ}     # without what readline has set
        forked = run(command, **options)
        launcher.is_enabled = False
        real = run(command, forks=False, **options)
    assert json.loads(forked[1]) == json.loads(real[1])
    assert forked[::2] == real[::2] == (7, "an error\n")


def test_a_fork_inherits_a_changed_limit(script):
    command = script("import resource; print(resource.getrlimit(resource.RLIMIT_NOFILE)[0])")
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    assert int(run(command)[1]) == soft
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft - 1, hard))
    try:
        assert int(run(command)[1]) == soft - 1
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_a_template_that_has_died_is_replaced(launcher, script):
    command = script("print('done')")
    run(command)
    template = launcher._templates[module.COMMAND_MODULES, 0].process
    template.kill()
    template.wait()
    assert run(command) == (0, "done\n", "")


def test_concurrent_forks_have_their_own_random_numbers(script):
    command = script("import random; print(random.getrandbits(128))")
    with ThreadPoolExecutor(8) as pool:
        assert len({int(output) for _, output, _ in pool.map(run, [command] * 8)}) == 8


def test_three_nodes_have_three_hash_seeds(script):
    command = [*script("print(hash('key'))"), "serve"]
    assert len({int(run(command)[1]) for _ in range(3)}) == 3


def test_a_fork_can_replace_itself_as_a_node_does(script):
    code = "import os, sys\nprint('fastkv' in sys.modules, flush=True)\n"
    code += "if 'fastkv' in sys.modules: os.execv(sys.executable, sys.orig_argv)"
    assert run(script(code)) == (0, "True\nFalse\n", "")


def test_a_forked_node_obeys_signals(tmp_path):
    with running_cluster(tmp_path, 1) as (node,):
        assert is_fork(node.process)
        with node.paused():
            assert node.status(timeout_s=0.05) == {}
        assert node.put("k", "v")[0] == 201
        assert node.stop() == 0
        node.start()
        node.kill()
        assert node.process.returncode == -signal.SIGKILL


def test_the_command_prints_and_exits_like_the_real_one(launcher):
    forked = run([*FASTKV, "gte"])
    launcher.is_enabled = False
    assert forked == run([*FASTKV, "gte"], forks=False)
    assert forked[0] == 2


def test_what_a_fork_cannot_reproduce_runs_the_real_command(tmp_path):
    command = [*FASTKV, "--version"]
    expected = run(command, cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(ROOT)})
    assert run(["env", *command], forks=False) == expected
    assert run(command, forks=False, env=os.environ | {"PYTHONHASHSEED": "186"}) == expected
    (tmp_path / "fastkv.py").write_text("print('other code')")
    assert run(command, forks=False, cwd=tmp_path)[1] == "other code\n"
    assert run(command, forks=False, cwd="/", env=os.environ | {"PYTHONPATH": str(tmp_path)})[1] == "other code\n"


def test_every_variable_that_the_imports_read_is_known():
    code = """if True:
        import importlib, os, sys
        read = type(os.environ).__getitem__
        type(os.environ).__getitem__ = lambda self, name: print(name) or read(self, name)
        list(map(importlib.import_module, sys.argv[1:]))"""
    command = [sys.executable, "-c", code, *module.NODE_MODULES, *module.COMMAND_MODULES]
    names = set(subprocess.check_output(command, cwd=ROOT, env={}, text=True).split())      # wsgiref copies them all
    assert "FASTKV_INTERPRETED" in names
    assert not [name for name in names if not module.READ_AT_START.fullmatch(name)]


def test_no_process_outlives_a_killed_test(tmp_path):
    code = """if True:
        import pathlib, sys
        from tests.framework.cluster import running_cluster
        from tests.framework.launcher import Launcher
        Launcher().install()
        with running_cluster(pathlib.Path(sys.argv[1]), 1):
            print(flush=True)
            input()"""
    command = [sys.executable, "-c", code, tmp_path]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
        test.stdout.readline()
        pids = Path(f"/proc/{test.pid}/task/{test.pid}/children").read_text().split()
        children = [ProcessRecord.of(int(pid)) for pid in pids]
        assert [child.running for child in children] == [True, True], "a template and its node"
        test.kill()
        eventually(lambda: not any(child.running for child in children), what="the children to exit")
