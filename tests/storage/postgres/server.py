"""A private PostgreSQL server on 127.0.0.1, which tests can stop, start and freeze."""

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

import psycopg

from fastkv.chaos.local.ports import free_ports

USER = "postgres"
"""PostgreSQL refuses to run as root. Debian's package creates this user."""
PASSWORD = "not a secret"


def programs() -> Path:
    """Return Debian's directory for the newest release's programs."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name))
    assert found, "PostgreSQL is not installed: run `scripts/provide.sh postgresql`"
    return found[-1]


class Server:
    """One server with an empty database `fastkv`."""

    def __init__(self) -> None:
        self.port = free_ports(1)[0]
        self._hosts = "127.0.0.1"
        self._directory = Path(tempfile.mkdtemp(prefix="fastkv-postgres-"))
        self._owner = pwd.getpwnam(USER) if os.geteuid() == 0 else pwd.getpwuid(os.geteuid())
        os.chown(self._directory, self._owner.pw_uid, self._owner.pw_gid)
        (self._directory / "password").write_text(PASSWORD)
        self._run("initdb", "--username=fastkv", "--auth=scram-sha-256", "--encoding=UTF8", "--locale=C",
                  f"--pwfile={self._directory}/password", "--no-sync")  # fmt: skip
        self.start()
        with self.connect(dbname="postgres", autocommit=True) as connection:
            connection.execute("CREATE DATABASE fastkv")

    def listen_on(self, address: str) -> None:
        """Also accept clients at another address of this machine."""
        self.stop()
        self._hosts += f",{address}"
        with (self._directory / "data" / "pg_hba.conf").open("a") as rules:
            rules.write(f"host all all {address}/32 scram-sha-256\n")
        self.start()

    @contextmanager
    def encrypted(self, certificate: Path) -> Iterator[None]:
        """Offer TLS during the block. The key is next to the certificate."""
        for suffix in (".crt", ".key"):
            copy = shutil.copy(certificate.with_suffix(suffix), self._directory / "data" / f"server{suffix}")
            os.chown(copy, self._owner.pw_uid, self._owner.pw_gid)
        self.stop()
        self.start("-c ssl=on")
        try:
            yield
        finally:
            self.stop()
            self.start()

    def start(self, more: str = "") -> None:
        """Start the server with `more` options, and wait until it accepts connections."""
        options = f"-c port={self.port} -c listen_addresses={self._hosts} -c unix_socket_directories= {more}"
        self._run("pg_ctl", "start", "--wait", "--silent", f"--log={self._directory}/log", f"--options={options}")

    def stop(self) -> None:
        """Stop the server immediately, as a crash would."""
        self._run("pg_ctl", "stop", "--wait", "--silent", "--mode=immediate")

    @property
    def running(self) -> bool:
        """Whether the server was started and not stopped since."""
        return (self._directory / "data" / "postmaster.pid").exists()

    def begin_replica(self) -> None:
        """Copy the running server. The replica receives no later changes."""
        self._run("pg_basebackup", "--checkpoint=fast", "--no-sync", f"--dbname={self.dsn}", data="replica")
        (self._directory / "replica" / "standby.signal").touch()

    def fail_over(self) -> None:
        """Stop the server and start the replica at its address. The replica is read-only until `promote`."""
        self.stop()
        shutil.rmtree(self._directory / "data")
        (self._directory / "replica").rename(self._directory / "data")
        self.start()

    def promote(self) -> None:
        """Make a replica writable."""
        self._run("pg_ctl", "promote", "--wait", "--silent")

    def freeze(self) -> None:
        """Suspend all server processes. The kernel still acknowledges data sent to them."""
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """Resume the server processes."""
        self._signal(signal.SIGCONT)

    def _signal(self, number: int) -> None:
        first = (self._directory / "data" / "postmaster.pid").read_text().split()[0]
        others = Path(f"/proc/{first}/task/{first}/children").read_text().split()
        for process in (first, *others):
            with suppress(ProcessLookupError):      # the session has just ended
                os.kill(int(process), number)

    @property
    def dsn(self) -> str:
        """The connection string for the nodes' role and database."""
        return f"postgresql://fastkv:{quote(PASSWORD)}@127.0.0.1:{self.port}/fastkv"

    @contextmanager
    def database_on(self, directory: Path, name: str) -> Iterator[None]:
        """Create a temporary database whose files are in `directory`, which must not exist yet."""
        directory.mkdir()
        os.chown(directory, self._owner.pw_uid, self._owner.pw_gid)
        with self.connect(autocommit=True) as connection:
            connection.execute(f"CREATE TABLESPACE {name} LOCATION '{directory}'")  # type: ignore[call-overload]
            connection.execute(f"CREATE DATABASE {name} TABLESPACE {name}")  # type: ignore[call-overload]
            try:
                yield
            finally:
                connection.execute(f"DROP DATABASE {name} WITH (FORCE)")  # type: ignore[call-overload]
                connection.execute(f"DROP TABLESPACE {name}")  # type: ignore[call-overload]

    def connect(self, **more: Any) -> psycopg.Connection:
        """Connect with the nodes' role."""
        usual = {"host": "127.0.0.1", "port": self.port, "user": "fastkv", "password": PASSWORD, "dbname": "fastkv"}
        return psycopg.connect(**{**usual, **more})

    def ask(self, query: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a query and return its rows."""
        with self.connect() as connection:
            return connection.execute(query, values or None).fetchall()  # type: ignore[call-overload, no-any-return]

    def execute(self, statements: str) -> None:
        """Run statements in one transaction."""
        with self.connect() as connection:
            connection.execute(statements)

    def client(self, program: str, *arguments: str) -> None:
        """Run a client program, such as pg_dump, on the nodes' database."""
        subprocess.run([programs() / program, f"--dbname={self.dsn}", *arguments], check=True)

    def remove(self) -> None:
        """Stop the server and delete its data."""
        if self.running:
            self.stop()
        shutil.rmtree(self._directory)

    def _run(self, program: str, *arguments: str, data: str = "data") -> None:
        subprocess.run(
            [programs() / program, f"--pgdata={self._directory}/{data}", *arguments],
            check=True, user=self._owner.pw_uid, group=self._owner.pw_gid, cwd="/", stdout=subprocess.DEVNULL,
        )  # fmt: skip
