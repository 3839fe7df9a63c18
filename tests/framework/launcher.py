"""Starts `python -m fastkv` by forking a template, which is a process that has done the imports (docs/adr/0186).

`Launcher.install` puts this into `subprocess.Popen`, so tests need not know of it. A fork is a child of this process,
like the real command. Whatever a fork cannot reproduce is left to the real command.
"""

import ctypes
import inspect
import json
import os
import re
import socket
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from weakref import WeakSet

from tests.framework import template

ROOT = Path(__file__).parents[2]
SCRIPTS = {str(ROOT / "tests/shards/operator/launcher.py")}
"""Scripts that end by running the `fastkv` command."""
COMMON_MODULES = ("fastkv.cli.error_handling", "fastkv.cli.empty_values", "encodings.idna", "uvloop")
NODE_MODULES = (
    *COMMON_MODULES, "fastkv.cli.serve", "fastkv.server.startup", "fastkv.server.runtime", "fastkv.api.etcd.server",
    "fastkv.net.chain", "argon2",
)  # fmt: skip
COMMAND_MODULES = (
    *COMMON_MODULES, "fastkv.cli.kv", "fastkv.cli.cluster", "fastkv.cli.snapshot", "fastkv.cli.inspect",
    "fastkv.cli.shard.command", "fastkv.cli.site.command", "fastkv.cli.import_export.import_command",
    "fastkv.offline.restore", "fastkv.offline.report", "rich.console",
)  # fmt: skip
"""What the templates import. A fork imports any other module itself."""
NODE_TEMPLATES = 3
"""Nodes use these in turn. A template's forks share its hash seeds, which could hide a divergence of replicas."""
READ_AT_START = re.compile(
    r"(_?PYTHON(?!(PATH|SAFEPATH)$)|LANG|LC_|TZ|LD_|MALLOC_|GLIBC_|[A-Z]+SAN_|OPENSSL_|COVERAGE_|LMDB_).*"
    r"|(?i:PROMETHEUS_).*|.*(PROTOCOL_BUFFERS|PROTOBUF).*|HOME|FASTKV_INTERPRETED|FASTKV_NO_EXTENSIONS"
)
"""Variables that take effect before a template forks. `find_search_path` handles the two exceptions."""
MAX_COMMAND_BYTES = 4096
PR_SET_CHILD_SUBREAPER = 36

_execute_child = subprocess.Popen._execute_child
_SIGNATURE = inspect.signature(_execute_child)
_forks: WeakSet[subprocess.Popen] = WeakSet()


def is_fork(process: subprocess.Popen) -> bool:
    return process in _forks


class Template:
    """A running `template.py`. It has inherited `state`."""

    def __init__(self, modules: Sequence[str], environment: Mapping[str, str], state: object) -> None:
        self.state = state
        self._requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self.process = subprocess.Popen(
                [sys.executable, "-P", template.__file__, str(theirs.fileno()), *modules, " " * MAX_COMMAND_BYTES],
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, pass_fds=[theirs.fileno()], env=environment,
                cwd="/",
            )  # fmt: skip

    def fork(self, request: bytes, descriptors: Sequence[int]) -> int:
        """Return the ID of a new child of this process."""
        reading, writing = os.pipe()
        with open(reading, "rb") as report, adopting_orphans():
            with open(writing, "wb"):
                socket.send_fds(self._requests, [request], [writing, *descriptors])
            pid = report.read()     # the fork writes it once it has been adopted
        if not pid:
            raise ChildProcessError("the launcher's template did not fork; see the captured standard error")
        return int(pid)

    def close(self) -> None:
        self._requests.close()
        self.process.kill()
        self.process.wait()


class Launcher:
    """Forks the commands that it can, while `is_enabled` is true."""

    def __init__(self) -> None:
        self.is_enabled = True
        self._owner = os.getpid()
        self._variables = select_start_variables(os.environ)
        self._templates: dict[tuple, Template] = {}
        self._starts: Counter[tuple[str, ...]] = Counter()
        self._lock = threading.Lock()

    def install(self) -> None:
        """Receive all calls of `subprocess.Popen`, until `close`."""

        def execute_child(process: subprocess.Popen, *arguments: object) -> None:
            call = SimpleNamespace(**_SIGNATURE.bind(process, *arguments).arguments)
            if not (self.is_enabled and os.getpid() == self._owner and self._try_fork(process, call)):
                _execute_child(process, *arguments)

        subprocess.Popen._execute_child = execute_child

    def close(self) -> None:
        subprocess.Popen._execute_child = _execute_child
        while self._templates:
            self._templates.popitem()[1].close()

    def _try_fork(self, process: subprocess.Popen, call: SimpleNamespace) -> bool:
        request = describe(call)
        if request is None or select_start_variables(request["environment"]) != self._variables:
            return False
        message = json.dumps(request).encode()
        if len(message) > template.MAX_REQUEST_BYTES:
            return False
        given = (call.p2cread, call.c2pwrite, call.errwrite)
        streams = [own if descriptor == -1 else descriptor for own, descriptor in enumerate(given)]
        modules = NODE_MODULES if request["arguments"][1:2] == ["serve"] else COMMAND_MODULES
        with self._lock:
            self._starts[modules] += 1
            key = (modules, self._starts[modules] % NODE_TEMPLATES if modules is NODE_MODULES else 0)
            try:
                process.pid = self._find_template(key).fork(message, [*streams, *call.pass_fds])
            except BaseException:
                if key in self._templates:      # it may still hold the request
                    self._templates.pop(key).close()
                raise
        process._child_created = True
        process._close_pipe_fds(call.p2cread, call.p2cwrite, call.c2pread, call.c2pwrite, call.errread, call.errwrite)
        _forks.add(process)
        return True

    def _find_template(self, key: tuple) -> Template:
        state = read_inherited_state()
        if (old := self._templates.get(key)) and (old.state != state or old.process.poll() is not None):
            self._templates.pop(key).close()
        if key not in self._templates:
            self._templates[key] = Template(key[0], self._variables | {"PYTHONPATH": str(ROOT)}, state)
        return self._templates[key]


def describe(call: SimpleNamespace) -> dict | None:
    """Return the request for these arguments of `Popen._execute_child`, or None if they need the real command."""
    unsupported = (call.executable, call.preexec_fn, call.gid, call.gids, call.uid)
    if call.shell or not call.close_fds or any(each is not None for each in unsupported):
        return None
    if not isinstance(call.args, list | tuple) or call.args[0] != sys.executable:
        return None
    command = [os.fsdecode(word) for word in call.args]
    has_flag = command[1:2] == ["-P"]
    directory = Path(call.cwd or ".").resolve()
    match command[1 + has_flag :]:
        case ["-m", "fastkv", *rest]:
            arguments, first_path = ["fastkv", *rest], directory
        case [script, *rest] if script in SCRIPTS:
            arguments, first_path = [script, *rest], Path(script).parent
        case _:
            return None
    given = os.environ if call.env is None else call.env
    environment = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
    search_path = find_search_path(None if has_flag else first_path, environment)
    line = b" ".join(map(os.fsencode, command))
    if search_path is None or not directory.is_dir() or len(line) >= MAX_COMMAND_BYTES or b"\0" in line:
        return None
    if environment.get("FASTKV_NO_EXTENSIONS"):     # `fastkv serve` removes it before the imports
        return None
    return {
        "command": command, "arguments": arguments, "environment": environment, "search_path": search_path,
        "directory": str(directory), "umask": call.umask if call.umask >= 0 else int(read_status()["Umask"], 8),
        "descriptors": [0, 1, 2, *call.pass_fds],
        "has_own_session": call.start_new_session, "process_group": call.process_group,
    }  # fmt: skip


def find_search_path(first: Path | None, environment: Mapping[str, str]) -> list[str] | None:
    """Return what Python would add to `sys.path`, or None if that may hold other code than the templates have."""
    if environment.get("PYTHONPATH", "") not in ("", str(ROOT)):
        return None
    if first is None or environment.get("PYTHONSAFEPATH"):
        return []
    has_code = first != ROOT and any([*first.glob("*.py"), *first.glob("*/__init__.py")])
    return None if has_code else [str(first)]


def select_start_variables(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in environment.items() if READ_AT_START.fullmatch(name)}


def read_status() -> dict[str, str]:
    return dict(re.findall(r"(\w+):\t(.*)", Path("/proc/thread-self/status").read_text(errors="replace")))


def read_inherited_state() -> object:
    """Return what a child would inherit from this thread, apart from that which a request contains."""
    own, status = Path("/proc/thread-self"), read_status()
    return (
        [status[name] for name in ("Uid", "Gid", "Groups", "SigIgn", "SigBlk", "CapEff", "CapBnd", "Cpus_allowed")],
        [(own / name).read_text() for name in ("limits", "cgroup")],
        [os.readlink(own / "ns" / name) for name in ("net", "mnt")],
        os.getpriority(os.PRIO_PROCESS, 0), os.getpgrp(),
    )  # fmt: skip


@contextmanager
def adopting_orphans() -> Iterator[None]:
    """Become the parent of descendants whose parents exit. This is brief, because nothing here reaps other orphans."""

    def set_subreaper(value: int) -> None:
        if ctypes.CDLL(None, use_errno=True).prctl(*map(ctypes.c_ulong, (PR_SET_CHILD_SUBREAPER, value, 0, 0, 0))):
            raise OSError(ctypes.get_errno(), "cannot set PR_SET_CHILD_SUBREAPER")

    set_subreaper(1)
    try:
        yield
    finally:
        set_subreaper(0)
