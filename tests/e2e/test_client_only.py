"""The client and the client commands of a client-only installation, against a three-node cluster."""

import json
import sys
from collections.abc import Iterator

import pytest

import fastkv
from fastkv.storage.backup.backup_file import verify_backup
from tests.client.client_only import COMMAND_PACKAGES, MISSING, ClientOnly
from tests.framework.cluster import Cluster, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PROGRAM = """
import asyncio, os, pkgutil
import fastkv, fastkv.client.recipes, fastkv.codec
from fastkv import *

assert not fastkv.codec.COMPILED
for module in pkgutil.iter_modules(fastkv.client.recipes.__path__):
    importlib.import_module(f"fastkv.client.recipes.{module.name}")
endpoints = os.environ["FASTKV_ENDPOINTS"]

with connect(endpoints, timeout=60) as kv, kv.watch("api/a") as changes:
    revision = kv.put("api/a", "1", ttl=3600)
    assert next(changes).revision == revision
    assert kv.get("api/a").deadline_ms
    with kv.lock("api") as lock, kv.lease(60) as lease, kv.txn() as t:
        assert lock.left > 0
        t.put("api/leased", "v", lease=lease)
    assert kv.incr("api/a") == 2

async def main():
    async with AsyncClient(endpoints, timeout=60) as kv:
        await asyncio.gather(*(kv.put(f"api/many/{n:04}", str(n)) for n in range(2000)))
        items = await asyncio.gather(*(kv.get(f"api/many/{n:04}") for n in range(2000)))
        assert [item async for item in kv.scan(prefix="api/many/")] == items
        print(sum(int(item.value) for item in items))

asyncio.run(main())
assert not [name for name in sys.modules if name.startswith("fastkv._core")]
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as running:
        yield running


@pytest.fixture(scope="module", params=MISSING)
def installed(request: pytest.FixtureRequest, cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> ClientOnly:
    installation = ClientOnly(tmp_path_factory.mktemp("client-only"), request.param)
    installation.environment["FASTKV_ENDPOINTS"] = cluster.endpoints
    return installation


def test_the_library_needs_only_the_standard_library(installed: ClientOnly) -> None:
    assert installed.run(program=PROGRAM, without=COMMAND_PACKAGES) == (0, f"{sum(range(2000))}\n", "")


@pytest.mark.sample
def test_commands_for_keys(installed: ClientOnly) -> None:
    run, prefix = installed.output, f"{installed.platform}/"
    text, number = prefix + "text", prefix + "number"
    revision = json.loads(run("put", text, "first", "--json"))["revision"]
    run("cas", text, str(revision), "grün")
    run("append", text, "\t!")
    assert run("incr", number) == "1\n"
    assert json.loads(run("get", text, "--json"))["value"] == "grün\t!"
    assert [json.loads(line)["value"] for line in run("mget", text, number, "--json").splitlines()] == ["grün\t!", "1"]
    listed = f"{number}\t1\n{text}\tgrün\\t!\n"
    assert run("scan", prefix) == listed
    for name in ("keys.jsonl", "keys.csv"):
        run("export", prefix, name)
        run("del", text)
        run("import", name)
        assert run("scan", prefix) == listed
    lease = run("lease", "grant", "10min").strip()
    run("txn", stdin=f"put {number} 7\n")
    run("put", text, "leased", "--lease", lease)
    run("lease", "revoke", lease)
    assert run("scan", prefix) == f"{number}\t7\n"


def test_watch(installed: ClientOnly, cluster: Cluster) -> None:
    with fastkv.connect(cluster.endpoints, timeout=60) as kv:
        revision = kv.put("watched", "v")
    with installed.start("watch", "watched", "--from", str(revision), "--json") as watch:
        line = watch.stdout.readline()
        watch.terminate()
        assert (watch.communicate()[1], watch.returncode) == ("", 0)
    assert json.loads(line)["value"] == "v"


@pytest.mark.parametrize("holder", ["lock job", "elect job me"])
def test_locks_and_elections(installed: ClientOnly, holder: str) -> None:
    with installed.start(*holder.split()) as holding:
        line = holding.stdout.readline()
        holding.terminate()
        assert (holding.communicate()[1], holding.returncode) == ("", 0)
    assert "job is held" in line
    # A stopped command ends only if `fastkv` polls it and continues it.
    child = "import os, signal; os.kill(os.getpid(), signal.SIGSTOP); print('ran')"
    status, output, errors = installed.run(*holder.split(), "--", sys.executable, "-c", child)
    if installed.platform == "win32":
        assert (status, output) == (1, "")
        assert "no process groups" in errors
    else:
        assert (status, output, errors) == (0, "ran\n", "")


def test_commands_for_the_cluster(installed: ClientOnly, cluster: Cluster) -> None:
    run = installed.output
    for command in ("cluster status", "member list", "inspect status", "inspect raft"):
        assert "node-3" in run(*command.split()), command
    assert json.loads(run("inspect", "test", "--json"))["passed"]
    assert json.loads(run("inspect", "data", "--prefix", "none/", "--json"))
    follower = cluster.followers()[0]
    run("leader", "transfer", follower.node_id, "--timeout", "60")
    assert cluster.leader() is follower


def test_commands_for_access_control(tmp_path_factory: pytest.TempPathFactory) -> None:
    installed = ClientOnly(tmp_path_factory.mktemp("client-only"), "win32")
    with running_cluster(tmp_path_factory.mktemp("node"), nodes=1) as own:
        installed.environment["FASTKV_ENDPOINTS"] = own.endpoints
        installed.output("user", "init", "alice", "--timeout", "60", stdin="a long password\n")
        installed.environment |= {"FASTKV_USER": "alice", "FASTKV_PASSWORD": "a long password"}
        installed.output("role", "set", "reader", "--read", "*", "--timeout", "60")
        token = installed.output("token", "create", "alice", "--timeout", "60").strip()
        installed.environment |= {"FASTKV_USER": "", "FASTKV_PASSWORD": "", "FASTKV_ACCESS_TOKEN": token}
        assert "reader" in installed.output("role", "list")


def test_a_saved_backup_passes_the_server_s_verification(installed: ClientOnly, cluster: Cluster) -> None:
    with fastkv.connect(cluster.endpoints, timeout=60) as kv:
        revision = kv.put("saved", "v" * 600_000)
    status, output, errors = installed.run("snapshot", "save", "--directory", ".", "--keep", "1", "--json")
    assert status == 0, errors
    assert "run `fastkv snapshot status" in errors
    assert verify_backup(installed.directory / json.loads(output)["file"]).revision >= revision
