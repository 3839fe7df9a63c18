"""The commands and the configuration of docs/security.md, as they stand there: from nothing to a closed cluster."""

import contextlib
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

import fastkv
from tests.e2e.shell import ACTIVATE, Shell, console_commands
from tests.framework.cluster import TOLERANT_ELECTION_MS, Cluster, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(120)]

PAGE = (Path(__file__).parents[2] / "docs" / "security.md").read_text()
(SETTINGS,) = re.findall(r"```yaml\n(.*?)```", PAGE, flags=re.DOTALL)
(RECOVERY,) = re.findall(r"```bash\n(.*?)```", PAGE, flags=re.DOTALL)
PASSWORD = "correct horse"


@pytest.mark.sample
def test_from_nothing_to_a_closed_cluster(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        shell = Shell(tmp_path, {"FASTKV_PASSWORD": PASSWORD})
        shell.type(ACTIVATE)
        cluster.config.write_text(localize(SETTINGS, cluster, "node-1"))
        (tmp_path / "old.txt").write_text(f"{PASSWORD}\n")
        (tmp_path / "new.txt").write_text("battery staple\n")
        for command in console_commands("security.md"):
            if command.startswith("fastkv config check"):
                copy_certificates(cluster)
            if command.startswith("fastkv serve"):
                begin(cluster)
            elif command.startswith("export "):
                variables = command.replace("db1.example.com:9001", cluster.endpoints).split()[1:]
                shell.environ.update(dict(each.split("=", 1) for each in variables))
            else:
                done = shell.type(command, then=f"{PASSWORD}\n")
                assert done.returncode == 0, f"{command}: {done.stderr}"
        assert "web" in done.stdout

        shell.environ["FASTKV_PASSWORD"] = "the new password"
        assert "invalid user name or password" in shell.type("fastkv get greeting").stderr
        ca = tmp_path / "etc" / "node-1" / "ca.crt"
        before = ca.read_bytes()
        done = shell.type("set -e\n" + localize(RECOVERY, cluster, "node-1"), then="the new password\n")
        assert done.returncode == 0, done.stderr
        assert "web" in shell.type("fastkv user list").stdout, "alice is still an administrator"
        assert ca.read_bytes() == before


def test_the_password_of_a_single_node_without_tls_is_reset(tmp_path: Path) -> None:
    (tmp_path / "admin").write_text("alice:lost")
    with Cluster(tmp_path, 1, extra=f"auth: {{enabled: true, admin_file: {tmp_path}/admin}}") as cluster:
        (node,), closed = cluster, cluster.config.read_text()
        shell = Shell(tmp_path, {"FASTKV_ENDPOINTS": node.endpoint})
        node.start()
        eventually(lambda: "initial administrator" in node.log_text(), within_s=60, what="the first user")
        node.stop()
        cluster.config.write_text(closed.replace("enabled: true", "enabled: false"))
        cluster.start()
        shell.type(ACTIVATE)
        assert shell.type("fastkv user set alice --password", then="found\n").returncode == 0
        node.stop()
        cluster.config.write_text(closed)
        begin(cluster)
        with fastkv.connect(node.endpoint, user="alice", password="found", timeout=60) as kv:
            assert kv.admin({"do": "access"})["users"]["alice"]["roles"] == ["admin"]


def test_recipes_work_with_the_documented_permissions_and_need_each(tmp_path: Path) -> None:
    table = PAGE.partition("### Permissions for recipes")[2].partition("###")[0]
    rows = re.findall(r"^\| `(\w+)`(.*?) \| (.*?) \| `(.*)` \|$", table, flags=re.MULTILINE)
    assert {row[0] for row in rows} == {"lock", "semaphore", "election", "queue", "barrier", "cache"}
    with Cluster(tmp_path, 1, extra="auth: {enabled: true}") as cluster:
        begin(cluster)
        with fastkv.connect(cluster.endpoints, timeout=60) as first:
            first.admin({"do": "rules", "set": "user", "name": "root", "roles": ["admin"], "password": PASSWORD})
        with fastkv.connect(cluster.endpoints, user="root", password=PASSWORD, timeout=60) as root:
            root.admin({"do": "rules", "set": "role", "name": "app"})
            root.admin({"do": "rules", "set": "user", "name": "app", "roles": ["app"], "password": PASSWORD})
            for recipe, remark, flags, keys in rows:
                name = f"{recipe}{len(remark)}"
                needed = {flag: [keys.replace("NAME", name)] for flag in re.findall(r"--(\w+)", flags)}
                for omitted in (None, *needed):
                    granted = {flag: prefixes for flag, prefixes in needed.items() if flag != omitted}
                    root.admin({"do": "rules", "set": "role", "name": "app", **granted})
                    with (
                        fastkv.connect(cluster.endpoints, user="app", password=PASSWORD, timeout=60) as kv,
                        pytest.raises(fastkv.PermissionDenied) if omitted else contextlib.nullcontext(),
                    ):
                        use_recipe(kv, "observe" if "observe" in remark else recipe, name)


def use_recipe(kv: fastkv.Client, recipe: str, name: str) -> None:
    if recipe in ("lock", "semaphore"):
        make = kv.lock if recipe == "lock" else partial(kv.semaphore, places=1)
        with make(name):
            assert not make(name, wait=0.05).acquire()      # a waiter also watches
    elif recipe == "election":
        with kv.election(name).campaign("host-1"):
            assert kv.election(name).leader().text == "host-1"
    elif recipe == "observe":
        assert not next(iter(kv.election(name).observe()))
    elif recipe == "queue":
        kv.queue(name).put("job")
        with kv.queue(name).take() as job:
            assert job.value == b"job"
    elif recipe == "barrier":
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda _: kv.barrier(name, 2, wait=60).wait(), range(2)))
    else:
        with kv.cache(name) as cache:
            assert not cache.copy()


def localize(text: str, cluster: Cluster, node_id: str) -> str:
    """Replace the page's addresses and directories with those of one node of the test cluster."""
    for number, node in enumerate(cluster, 1):
        text = text.replace(f"db{number}.example.com:9001", node.endpoint)
        text = text.replace(f"db{number}.example.com:8081", f"127.0.0.1:{node.http_port}")
    text = text.replace("/var/lib/fastkv", f"{cluster.directory}/data")
    return text.replace("/etc/fastkv", f"{cluster.directory}/etc/{node_id}")


def copy_certificates(cluster: Cluster) -> None:
    """Give each node its own files and the page's configuration, with an election timeout for a busy machine."""
    for node in cluster:
        etc = cluster.directory / "etc" / node.node_id
        etc.mkdir(parents=True)
        for name in ("ca.crt", "node.crt", "node.key"):
            shutil.copy(cluster.directory / "certs" / name.replace("node", node.node_id), etc / name)
        node.config = etc / "cluster.yaml"
        timeout = f"raft: {{election_timeout_ms: {TOLERANT_ELECTION_MS}}}\n"
        node.config.write_text(localize(SETTINGS, cluster, node.node_id) + timeout)


def begin(cluster: Cluster) -> None:
    """Start the nodes and wait until they are ready."""
    for node in cluster:
        node.start()
    for node in cluster:
        eventually(lambda node=node: node.request("GET", "/readyz")[0] == 200, ignoring=OSError, what="readiness")
