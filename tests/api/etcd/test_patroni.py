"""Patroni manages two PostgreSQL servers through the JSON gateway, while fastkv loses its leader."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil
import psycopg
import pytest

from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.testing import TemporaryCluster
from tests.api.etcd.gateway import fetch
from tests.framework.cluster import eventually
from tests.storage.postgres.server import USER, programs

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(600)]

WAIT_S = 120
TIMINGS = {"ttl": 20, "loop_wait": 1, "retry_timeout": 9}
"""The shortest TTL and loop that Patroni allows."""
AS_POSTGRES = [
    "setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups",
    "--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search",
]  # fmt: skip
"""PostgreSQL refuses to run as root. The capability lets Patroni read an interpreter in root's home directory."""


class Patroni:
    """One Patroni process and its PostgreSQL server."""

    def __init__(self, name, directory, cluster):
        self.name, self.log_path = name, directory / f"{name}.log"
        self._data = directory / name
        api_port, self._port = free_ports(2)
        api, address = f"{HOST}:{api_port}", f"{HOST}:{self._port}"
        self.url = f"http://{api}"
        config = {
            "scope": "test",
            "name": name,
            "restapi": {"listen": api, "connect_address": api},
            # Only the leader, which will be killed: Patroni must find the others in the member list.
            "etcd3": {"host": cluster.leader().etcd_url.removeprefix("http://")},
            "bootstrap": {"dcs": TIMINGS, "initdb": ["no-sync", {"locale": "C"}, {"encoding": "UTF8"}]},
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self._data),
                "bin_dir": str(programs()),
                "pgpass": str(directory / f"{name}.pgpass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "pg_hba": [f"host all all {HOST}/32 trust", f"host replication all {HOST}/32 trust"],
                "parameters": {"unix_socket_directories": str(directory), "fsync": "off", "shared_buffers": "8MB"},
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
            },
        }
        path = directory / f"{name}.yaml"
        path.write_text(json.dumps(config))
        command = [*(AS_POSTGRES if os.geteuid() == 0 else []), sys.executable, "-m", "patroni", path]
        environment = {"PATH": os.environ["PATH"], "HOME": str(directory)}
        with self.log_path.open("wb") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, cwd=directory, env=environment)

    def status(self):
        """Return what Patroni reports about itself; nothing until it listens."""
        assert self._process.poll() is None, f"{self.name} has exited"
        try:
            return json.loads(fetch(self.url, "/patroni")[1])
        except ConnectionRefusedError:
            return {}

    def wait_for(self, **fields):
        eventually(lambda: fields.items() <= self.status().items(), within_s=WAIT_S, what=f"{self.name}: {fields}")

    def execute(self, statement):
        with psycopg.connect(host=HOST, port=self._port, user="postgres", autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def kill(self):
        """Kill Patroni and PostgreSQL, as the loss of their machine would."""
        if self._process.returncode is not None:
            return
        self._process.kill()
        self._process.wait()
        with contextlib.suppress(FileNotFoundError, psutil.NoSuchProcess):      # PostgreSQL may not have started
            postmaster = psutil.Process(int((self._data / "postmaster.pid").read_text().split()[0]))
            for process in [*postmaster.children(), postmaster][::-1]:
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.kill()


@pytest.fixture
def deployment():
    """Three fastkv nodes, a primary and a replica."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(TemporaryCluster(3, etcd=True))
        directory = Path(tempfile.mkdtemp(prefix="fastkv-patroni-"))
        stack.callback(shutil.rmtree, directory)
        if os.geteuid() == 0:
            shutil.chown(directory, USER, USER)
        servers = [Patroni(name, directory, cluster) for name in ("a", "b")]    # they race to bootstrap
        for server in servers:
            stack.callback(lambda path=server.log_path: print(path.read_text()))
            stack.callback(server.kill)
        for server in servers:
            server.wait_for(state="running")
        eventually(lambda: "primary" in [each.status()["role"] for each in servers], within_s=WAIT_S, what="primary")
        yield cluster, *sorted(servers, key=lambda server: server.status()["role"])


def wait_for_replication(primary, replica, number):
    primary.execute(f"INSERT INTO numbers VALUES ({number})")
    ((position,),) = primary.execute("SELECT pg_current_wal_lsn()::text")
    replayed = f"SELECT pg_last_wal_replay_lsn() >= '{position}'"
    eventually(lambda: replica.execute(replayed) == [(True,)], within_s=WAIT_S, what="replication")


@pytest.mark.sample
def test_bootstrap_switchover_and_failover(deployment):
    cluster, first, second = deployment
    second.wait_for(role="replica", replication_state="streaming")
    first.execute("CREATE TABLE numbers (n int)")
    wait_for_replication(first, second, 1)

    # Patroni demotes a primary that has not reached the store for `retry_timeout`.
    killed, survived_at = cluster.kill_leader(), time.time() + TIMINGS["retry_timeout"] + 1
    for server in (first, second):
        eventually(lambda s=server: s.status()["dcs_last_seen"] > survived_at, within_s=WAIT_S, what="later cycles")
    assert (first.status()["role"], first.status()["timeline"]) == ("primary", 1)
    assert "demot" not in first.log_path.read_text().lower()
    cluster.restart(killed)

    status, body = fetch(first.url, "/switchover", {"leader": first.name, "candidate": second.name})
    assert status in (200, 503), body       # 503: Patroni has stopped waiting for the result
    second.wait_for(role="primary", timeline=2)
    first.wait_for(role="replica", replication_state="streaming", timeline=2)
    wait_for_replication(second, first, 2)

    second.kill()
    cluster.kill_leader()       # the next leader must expire the primary's lease
    first.wait_for(role="primary", timeline=3)
    first.execute("INSERT INTO numbers VALUES (3)")
    assert first.execute("SELECT n FROM numbers ORDER BY n") == [(1,), (2,), (3,)]
