"""What deployment.md says of one container, of Compose and of Swarm, typed as it stands there."""

import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from fastkv.chaos.local.ports import free_ports
from tests.deploy.compose import PASSWORD, ROOT, WITHIN_S, composed
from tests.deploy.engine import Engine, typed
from tests.deploy.three_machines import blocks
from tests.framework.cluster import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(2400), pytest.mark.xdist_group("docker")]

SERVING = re.compile(r"authentication is enabled; example: (.*)")


@pytest.fixture
def network(engine: Engine, directory: Path) -> Iterator[str]:
    """In the place of the engine's default one, which an engine of our own does not have."""
    name = directory.name
    engine.docker("network", "create", name)
    yield name
    engine.docker("network", "rm", name)


@pytest.fixture
def kv(engine: Engine, image: str, network: str) -> Iterator[str]:
    """The name of a container, which is removed at the end with its volume."""
    name = f"kv-{network}"
    yield name
    engine.docker("rm", "--force", "--volumes", name, check=False)
    engine.docker("volume", "rm", "--force", name, check=False)


def test_one_container(engine: Engine, image: str, network: str, kv: str, tmp_path: Path) -> None:
    http_port, raft_port = free_ports(2)
    (_, *begun), outside, *_ = blocks("deployment.md", "Docker image")
    script = "\n".join(begun).replace("docker run -d --name kv", f"docker run -d --network {network} --name {kv}")
    script = re.sub(r"fastkv:\d\S*", image, script.replace("-v kv:", f"-v {kv}:"))
    script = script.replace("1:8081:", f"1:{http_port}:").replace("1:9001:", f"1:{raft_port}:")
    run, _, command = script.partition("docker exec kv ")
    password = typed(engine, tmp_path, f'{run}echo "$FASTKV_PASSWORD"').stdout.split()[-1]
    eventually(
        lambda: engine.run("docker", "exec", kv, *shlex.split(command), check=False).returncode == 0,
        within_s=WITHIN_S, what="the first user can write",
    )  # fmt: skip
    script = "\n".join(outside).replace("exec kv ", f"exec {kv} ").replace("localhost:8081", f"localhost:{http_port}")
    assert '"value":"hello"' in typed(engine, tmp_path, script, FASTKV_PASSWORD=password).stdout
    said = engine.run("docker", "logs", kv)
    (example,) = SERVING.findall(said.stdout + said.stderr)
    assert "Leader" in engine.docker("exec", kv, "bash", "-c", example.replace("NAME", "admin"))


def test_one_container_without_a_password(engine: Engine, image: str, network: str, kv: str, tmp_path: Path) -> None:
    """Read-only, and with nothing but the image's name. The page's command makes the first user, also over old data."""
    run = ("docker", "run", "--detach", "--read-only", "--network", network, "--name", kv, "--volume")
    engine.run(*run, f"{kv}:/var/lib/fastkv", image)
    page = (ROOT / "docs" / "deployment.md").read_text()
    (asks,) = re.findall(r"`docker exec -it kv (fastkv user init admin)` asks", page)

    def made() -> bool:
        script = f"echo {PASSWORD!r} | docker exec -i {kv} {asks}"
        return engine.run("bash", "-c", script, check=False).returncode == 0

    eventually(made, within_s=WITHIN_S, what="there is a first user")
    engine.docker("exec", "--env", f"FASTKV_PASSWORD={PASSWORD}", kv, "fastkv", "put", "a", "1")
    refused = engine.run("docker", "exec", "--env", "FASTKV_PASSWORD=guessed", kv, "fastkv", "get", "a", check=False)
    assert "invalid user name or password" in refused.stderr


def test_compose(engine: Engine, image: str, tmp_path: Path) -> None:
    (_, up, status, down), outside, other_name = blocks("deployment.md", "Docker Compose")
    assert up == "docker compose up -d --build"
    with composed(engine, image, tmp_path) as project:
        first = project.nodes["node-1"]
        (tmp_path / ".env").write_text(f"KVSTORE_PASSWORD={PASSWORD}\n")

        def type_in(*lines: str, check: bool = True) -> str:
            script = "\n".join(lines).replace("docker compose exec", f"{shlex.join(project.command)} exec")
            script = script.replace(" exec kvstore", " exec -T kvstore").replace(":8081", f":{first.http_port}")
            return typed(engine, tmp_path, script, check=check, **project.environment).stdout

        eventually(lambda: type_in(status, check=False).count("Follower") == 2, within_s=WITHIN_S, what="two followers")
        assert type_in(*outside).count('"state":"Follower"') == 2
        type_in(*other_name)
        asks = "curl -s --resolve db1.example.com:8081:127.0.0.1 --cacert ca.crt https://db1.example.com:8081/livez ||:"
        eventually(lambda: "ok" in type_in(asks), within_s=WITHIN_S, what="the new certificate")
        assert "--volumes" in down


@pytest.fixture
def swarm(engine: Engine) -> Iterator[str]:
    """The name of the one machine of a swarm, which listens on no other address than 127.0.0.1."""
    if not engine.is_ours:
        pytest.skip("SWARM IS NOT TESTED: the engine that runs here is somebody else's")
    begun = engine.run(
        "docker", "swarm", "init", "--advertise-addr", "127.0.0.1", "--listen-addr", "127.0.0.1:2377", check=False
    )
    if begun.returncode:
        pytest.skip(f"SWARM IS NOT TESTED: {begun.stderr.strip()}")
    yield engine.docker("node", "ls", "--format", "{{.Hostname}}")
    engine.docker("swarm", "leave", "--force")


def test_swarm(engine: Engine, image: str, swarm: str, tmp_path: Path) -> None:
    """All on one machine, which has all the labels; without the ports, which a swarm publishes on every interface."""
    (commands,) = blocks("deployment.md", "Docker Swarm")
    shutil.copytree(ROOT / "deploy" / "docker", tmp_path / "deploy" / "docker")
    shutil.copyfile(ROOT / "docker-compose.swarm.yml", tmp_path / "docker-compose.swarm.yml")
    stack = yaml.safe_load((ROOT / "docker-compose.yml").read_text())
    for service in stack["services"].values():
        del service["ports"]
    (tmp_path / "docker-compose.yml").write_text(yaml.safe_dump(stack))
    (tmp_path / "fastkv").write_text(f'#!/bin/sh\nexec {sys.executable} -m fastkv "$@"\n')
    (tmp_path / "fastkv").chmod(0o755)
    script = re.sub(r"\bdb[123]$", swarm, "\n".join(commands), flags=re.MULTILINE)
    path = f"{tmp_path}:{os.environ['PATH']}"
    try:
        typed(engine, tmp_path, script, PATH=path, PYTHONPATH=str(ROOT), KVSTORE_IMAGE=image)

        def status() -> str:
            inside = engine.docker("ps", "--quiet", "--filter", "name=kv_kvstore-node-1")
            return engine.run("docker", "exec", inside, "fastkv", "cluster", "status", check=False).stdout

        eventually(lambda: status().count("Follower") == 2, within_s=WITHIN_S, what="one leader, two followers")
    finally:
        engine.docker("stack", "rm", "kv", check=False)
        left = ("ps", "--all", "--quiet", "--filter", "name=kv_kvstore")
        eventually(lambda: not engine.docker(*left[:1], *left[2:]), within_s=WITHIN_S, what="it has stopped")
        for container in engine.docker(*left).split():
            engine.docker("rm", "--force", container, check=False)
        for volume in engine.docker("volume", "ls", "--quiet", "--filter", "name=kv_kvstore").split():
            engine.docker("volume", "rm", volume)
