"""The commands that an operator needs run in the image, on a read-only root file system and without a network."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.deploy.compose import PASSWORD, ROOT, WITHIN_S
from tests.deploy.engine import Engine, typed
from tests.deploy.three_machines import blocks
from tests.framework.cluster import eventually
from tests.offline.etcd_files import UNUSUAL

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(2400), pytest.mark.xdist_group("docker")]

RUN = "docker run --read-only --network=none"


class Shell:
    """Types commands in which `kv` and `kv-restored` name containers and volumes, and `fastkv:TAG` names the image."""

    def __init__(self, engine: Engine, image: str, directory: Path) -> None:
        self._engine, self._image, self.directory = engine, image, directory
        self.name = f"{directory.parent.name}-{directory.name}"

    def __call__(self, *lines: str, check: bool = True) -> str:
        script = re.sub(r"(?<= )kv(?![.\w])", self.name, "\n".join(("set -o pipefail", *lines)))
        script = re.sub(r"(?<= )fastkv:\S+", self._image, script).replace("docker run", RUN)
        return typed(self._engine, self.directory, script, check=check).stdout

    def serve(self, name: str, options: str = "") -> None:
        """Start a container with the volume of the same name, and wait until it serves its first user."""
        self(f"docker run -d --name {name} -v {name}:/var/lib/fastkv {options} fastkv:TAG")
        probe = f"docker exec -e FASTKV_PASSWORD={PASSWORD} {name} fastkv put ready 1 && echo ready"
        eventually(lambda: "ready" in self(probe, check=False), within_s=WITHIN_S, what=f"{name} serves")


@pytest.fixture
def shell(engine: Engine, image: str, tmp_path: Path) -> Iterator[Shell]:
    shell = Shell(engine, image, tmp_path)
    try:
        (tmp_path / "archiving.yaml").write_text(
            (ROOT / "deploy/docker/single-node.yaml").read_text() + "backup: {archive_dir: /var/lib/fastkv/archive}\n"
        )
        config = "-v $PWD/archiving.yaml:/etc/fastkv/single-node.yaml:ro"
        shell.serve("kv", f"-e FASTKV_PASSWORD={PASSWORD} {config}")
        shell("docker exec kv fastkv put greeting hello")
        yield shell
    finally:
        shell("docker rm -f kv kv-restored || true", "docker volume rm -f kv kv-restored")


def test_the_documented_backup_and_restore(shell: Shell) -> None:
    (commands,) = [block for block in blocks("deployment.md", "Docker image") if "snapshot" in block[0]]
    assert "intact" in shell(*commands)
    shell.serve("kv-restored")
    assert shell(f"docker exec -e FASTKV_PASSWORD={PASSWORD} kv-restored fastkv get greeting").strip() == "hello"


def test_offline_commands(shell: Shell) -> None:
    run = "docker run --rm -i -v kv:/var/lib/fastkv fastkv:TAG"
    saved = json.loads(shell("docker exec kv fastkv snapshot save --directory . --keep 1 --archive archive --json"))
    shell("docker exec kv fastkv put later 1", "docker stop -t 60 kv")
    (shell.directory / "etcd.db").write_bytes(UNUSUAL)
    for target, source, keys in (
        ("from-file", f"{saved['file']} --keep-name", 2),
        ("from-archive", f"{saved['file']} --keep-name --archive archive", 3),
        ("from-node", "node-1 --keep-name --yes", 3),
        ("from-etcd", "- < etcd.db", 2),
    ):
        assert json.loads(shell(f"{run} snapshot restore {source} --data-dir {target} --json"))["keys"] == keys
    assert "etcd snapshot" in shell(f"{run} snapshot status - < etcd.db")
    assert json.loads(shell(f"{run} snapshot to-etcd {saved['file']} for-etcd.db --json"))["keys"] == 2
    assert "verifying the records" in shell(f"{run.replace(' -i ', ' -t ')} snapshot status {saved['file']}")
    assert "no corruption found" in shell(f"{run} check node-1")
    assert "later" in shell(f"{run} inspect raft --data-dir node-1")
    assert "election_timeout_ms" in shell(f"{run} inspect disk . --seconds 0.5")
    shell("docker run --rm -v kv:/var/lib/fastkv --entrypoint truncate fastkv:TAG -s 9000 node-1/store/data.mdb")
    assert "corrupt files were moved" in shell(f"{run} repair node-1 --yes")


def test_commands_for_a_running_node(shell: Shell) -> None:
    (shell.directory / "table.csv").write_text("key,value\ncity,東京\n", encoding="shift_jis")
    for command, expected in (
        ("cluster status", "Leader"),
        ("member list", "node-1"),
        ("inspect status", "node-1"),
        ("inspect data", "greeting"),
        ("inspect raft", "greeting"),
        ("config check --config /etc/fastkv/single-node.yaml", "node-1"),
        ("cert renew nodes --dir certs", "nodes.crt"),
        ("role set backup --right backup", "backup"),
        ("user set job --role backup", "job"),
        ("token create job", ""),
        ("lease grant 60", ""),
        ("lock job -- echo locked", "locked"),
        ("import - --format csv --encoding shift_jis < table.csv", ""),
        ("export", "東京"),
    ):
        assert expected in shell(f"docker exec -i kv fastkv {command}"), command


def test_an_arbitrary_user_runs_a_node(shell: Shell) -> None:
    shell.serve("kv-restored", f"--user 1000660000 -e FASTKV_PASSWORD={PASSWORD}")
    assert shell("docker exec kv-restored id -G").strip() == "0"
    assert shell("docker exec kv-restored fastkv get ready").strip() == "1"


def test_the_public_cas_are_trusted(shell: Shell) -> None:
    assert int(shell("docker exec kv python -c 'import ssl; print(len(ssl.create_default_context().get_ca_certs()))'"))


@pytest.mark.needs("redis-server")
def test_a_running_redis_is_followed_and_cut_over(shell: Shell) -> None:
    beside = f"nsenter --net --target {shell('docker inspect --format {{.State.Pid}} kv').strip()}"
    command = f"{beside} redis-server --bind 127.0.0.1 --port 6400 --repl-diskless-sync-delay 0"
    with subprocess.Popen(command.split(), cwd=shell.directory) as source:
        try:
            write = f"{beside} redis-cli -p 6400 set city Oslo"
            eventually(lambda: "OK" in shell(write, check=False), within_s=WITHIN_S, what="Redis serves")
            for db, mode in ((1, ""), (2, "--follow --cutover")):
                shell(f"docker exec kv fastkv import redis://127.0.0.1:6400/0 --db {db} {mode}")
                assert shell(f"docker exec kv fastkv get city --db {db}").strip() == "Oslo"
        finally:
            source.kill()
