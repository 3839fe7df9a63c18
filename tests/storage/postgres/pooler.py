"""A private PgBouncer on 127.0.0.1 with default settings, in front of a test server."""

import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from fastkv.chaos.local.ports import free_ports
from tests.framework.cluster import eventually
from tests.storage.postgres.server import PASSWORD, USER, Server

PGBOUNCER = "/usr/sbin/pgbouncer"


@contextmanager
def running_pooler(server: Server, mode: str, *, sessions: int) -> Iterator[int]:
    """Run PgBouncer in a pool mode, with at most this many server sessions, and yield its port."""
    (port,) = free_ports(1)

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with tempfile.TemporaryDirectory(prefix="fastkv-pgbouncer-") as name:
        directory = Path(name)
        directory.chmod(0o755)
        (directory / "users").write_text(f'"fastkv" "{PASSWORD}"\n')
        (directory / "pgbouncer.ini").write_text(
            f"[databases]\nfastkv = host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            f"auth_type = scram-sha-256\nauth_file = {directory}/users\n"
            f"pool_mode = {mode}\ndefault_pool_size = {sessions}\n"
        )
        user = USER if os.geteuid() == 0 else None      # it refuses to run as root
        with subprocess.Popen([PGBOUNCER, directory / "pgbouncer.ini"], user=user, cwd="/") as process:
            try:
                eventually(listens, within_s=60, what="PgBouncer's port")
                yield port
            finally:
                process.kill()
