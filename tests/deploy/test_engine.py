"""The choice of a Docker engine."""

import os
import subprocess
import sys

import pytest

from tests.deploy.compose import ROOT

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("docker")]
CHOOSE = """
import pathlib, sys
from tests.deploy.engine import running_engine
with running_engine(pathlib.Path(sys.argv[1])) as engine:
    print(engine.is_ours)
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start an engine")
def test_a_container_does_not_use_the_engine_of_its_host(engine, tmp_path_factory):
    container = 'hostname job; mount -t tmpfs tmpfs /run; touch /run/.containerenv; exec "$@"'
    for wrap, is_ours in ([], False), (["unshare", "--net", "--uts", "--mount", "sh", "-ec", container, "sh"], True):
        command = [*wrap, sys.executable, "-c", CHOOSE, tmp_path_factory.mktemp("e")]
        assert subprocess.check_output(command, cwd=ROOT, env=engine.environment, text=True) == f"{is_ours}\n"
