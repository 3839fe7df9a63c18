"""The chart on a real kubelet. lifecycle.py, outage.py and split.py have the steps."""

import os
import shutil
import sys

import pytest
import yaml

from fastkv.version import __version__
from tests.deploy.compose import ROOT
from tests.deploy.helm.machine import PAUSE_IMAGE
from tests.deploy.helm.sandbox import run_in_sandbox
from tests.redis.queues.packages import provide

pytestmark = [
    pytest.mark.long, pytest.mark.timeout(4000), pytest.mark.xdist_group("docker"), pytest.mark.needs("helm"),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can run a kubelet"),
]  # fmt: skip


def save_images(engine, image, directory):
    """Write the pods' images to an archive. The sandbox has no registry, so all of them derive from fastkv's."""
    shutil.copy(shutil.which("rclone"), directory)
    shutil.copy("/etc/ssl/certs/ca-certificates.crt", directory)
    rclone = yaml.safe_load((ROOT / "deploy/helm/fastkv/values.yaml").read_text())["s3"]["rcloneImage"]
    images = {
        f"fastkv:{__version__}": "",
        PAUSE_IMAGE: 'USER 65535\nENTRYPOINT ["sleep", "infinity"]',
        rclone: "COPY rclone /usr/local/bin/\nCOPY ca-certificates.crt /etc/ssl/certs/",
    }
    if taken := [name for name in images if engine.docker("images", "--quiet", name)]:
        pytest.skip(f"this test would replace the engine's images {taken}")
    try:
        for name, steps in images.items():
            (directory / "Dockerfile").write_text(f"FROM {image}\n{steps}\n")
            engine.build(name, directory)
        engine.docker("save", "--output", str(directory / "images.tar"), *images)
    finally:
        engine.docker("rmi", *images, check=False)
    return directory / "images.tar"


def run_scenario(name, directory, *arguments):
    programs = os.environ.get("FASTKV_KUBERNETES_BIN", "")
    path = os.pathsep.join(filter(None, [os.path.dirname(sys.executable), programs, os.environ["PATH"]]))
    environment = {"PATH": path, "HOME": str(directory), "PYTHONPATH": str(ROOT), "FASTKV_KUBERNETES_BIN": programs}
    command = [sys.executable, "-m", f"tests.deploy.helm.{name}", *arguments]
    return run_in_sandbox(command, timeout_s=1800, cwd=directory, env=environment).returncode


@pytest.fixture(scope="module")
def images(engine, image, tmp_path_factory):
    return save_images(engine, image, tmp_path_factory.mktemp("images"))


def test_a_release_loses_no_acknowledged_job_from_install_to_restore(images, tmp_path_factory):
    directory = tmp_path_factory.mktemp("k")        # the kubelet's sockets need a short path
    assert run_scenario("lifecycle", directory, images, provide("python")["PYTHONPATH"]) == 0


def test_a_release_keeps_its_majority_while_a_voter_is_down(images, tmp_path_factory):
    assert run_scenario("outage", tmp_path_factory.mktemp("k"), images) == 0


def test_a_shard_splits_while_a_client_writes(images, tmp_path_factory):
    assert run_scenario("split", tmp_path_factory.mktemp("k"), images) == 0
