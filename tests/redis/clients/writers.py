"""Runs a real Redis client library in a process that writes numbered keys.

Each program in programs/ evaluates the code that creates a client. It then sets PREFIX0, PREFIX1 and so on, 50 ms
apart, and prints each number with its reply. After an error, which it logs, it continues with the next number.
"""

import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import NamedTuple, Self

from tests.framework.cluster import eventually
from tests.programs import CACHE
from tests.redis.queues.packages import provide

PROGRAMS = Path(__file__).parent / "programs"
DEBIAN_LIBRARIES = CACHE / "redis-clients/usr/share"
"""Where scripts/provide.sh unpacks the libraries for Go, PHP and Ruby."""
PATIENCE_S = 90


class Library(NamedTuple):
    runtime: str
    module: str = ""
    requirements: str = ""
    """The name of its pins in tests/redis/queues/requirements/."""


LIBRARIES = {
    "redis-py": Library("python", "redis"),
    "redis-py asyncio": Library("python", "redis.asyncio"),
    "valkey-py": Library("python", "valkey", "valkey"),
    "Valkey GLIDE": Library("python", "glide_sync", "glide"),
    "ioredis": Library("node", "ioredis", "node"),
    "node-redis": Library("node", "redis", "node"),
    "Redigo": Library("go"),
    "phpredis": Library("php", "phpredis"),
    "Predis": Library("php", "predis"),
    "redis-rb": Library("ruby", "redis"),
    "redis-client": Library("ruby", "redis-client"),
    "redis-clustering": Library("ruby", "redis-clustering"),
    "redis-cluster-client": Library("ruby", "redis-cluster-client"),
}


def _unpacked(name: str) -> str:
    path = DEBIAN_LIBRARIES / name
    assert path.is_dir(), f"{path} not found: run `scripts/provide.sh redis-clients`"
    return str(path)


def _prepare_command(library: Library, code: str, directory: Path) -> list[str | Path]:
    """Return the writer's command, without the prefix. A Go program is first built in `directory`."""
    match library.runtime:
        case "python":
            return [sys.executable, PROGRAMS / "writer.py", library.module, code]
        case "node":
            return ["node", PROGRAMS / "writer.cjs", library.module, code]
        case "php":
            return ["php", "-d", f"include_path={_unpacked('php')}", PROGRAMS / "writer.php", library.module, code]
        case "ruby":
            gems = _unpacked("rubygems-integration/all")
            return ["env", f"GEM_PATH={gems}", "ruby", PROGRAMS / "writer.rb", library.module, code]
        case _:
            (directory / "writer.go").write_text((PROGRAMS / "writer.go").read_text().replace("// CODE", code))
            build = ["env", f"GOPATH={_unpacked('gocode')}", "GO111MODULE=off", "go", "build", "writer.go"]
            subprocess.run(build, cwd=directory, check=True)
            return [directory / "writer"]


class Writer:
    """A process that writes until the `with` block ends."""

    def __init__(self, name: str, code: str, directory: Path, *, recreate: bool = False, tag: str = "") -> None:
        """Start the client that `code` creates. With `recreate`, PHP and Python replace it after each error.

        All keys begin with `tag`.
        """
        library, directory = LIBRARIES[name], Path(tempfile.mkdtemp(prefix=f"{name}-", dir=directory))
        self._description = f"{name}: {code}"
        self._prefix = f"{tag}{directory.name}:"
        self._log = directory / "errors.log"
        self.acknowledged: list[str] = []
        """The keys whose write succeeded."""
        self.acknowledged_at: list[float] = []
        command = [*_prepare_command(library, code, directory), self._prefix, *(["--recreate"] if recreate else [])]
        environment = os.environ | (provide(library.requirements) if library.requirements else {})
        with self._log.open("w") as log:
            self._process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, env=environment, text=True)
        self._reader = threading.Thread(target=self._read_replies)
        self._reader.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self._process:
            self._process.kill()
            self._reader.join()

    def _read_replies(self) -> None:
        for line in self._process.stdout:
            if reply := re.fullmatch(r"(\d+) (OK|True)\n", line):
                self.acknowledged_at.append(time.monotonic())
                self.acknowledged.append(self._prefix + reply[1])

    @property
    def errors(self) -> list[str]:
        return self._log.read_text().splitlines()

    def wait_for_writes(self, since: float | None = None) -> None:
        """Wait for ten acknowledgements after `since`, a monotonic time that is by default the present."""
        since = since or time.monotonic()

        def has_written() -> bool:
            assert self._process.poll() is None, f"exit of {self._description}"
            return len(self.acknowledged_at) >= 10 and self.acknowledged_at[-10] > since

        try:
            eventually(has_written, within_s=since + PATIENCE_S - time.monotonic(), what=self._description)
        except AssertionError as error:
            error.add_note("\n".join(self.errors[-10:]))
            raise
