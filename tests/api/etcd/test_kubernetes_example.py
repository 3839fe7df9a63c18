"""examples/kubernetes/run.py, used as its output says."""

import os
import re
import shlex
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from fastkv.chaos.local.ports import HOST
from tests.api.etcd.kubernetes import needs_kubernetes

COMMAND = [sys.executable, Path(__file__).parents[3] / "examples" / "kubernetes" / "run.py"]

pytestmark = pytest.mark.long


@needs_kubernetes
def test_the_printed_commands_work_until_ctrl_c(tmp_path):
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}       # kubectl keeps a cache there
    with subprocess.Popen(COMMAND, stdout=subprocess.PIPE, text=True, start_new_session=True) as example:
        try:
            output = ""
            while "Ctrl-C" not in output:
                line = example.stdout.readline()
                assert line, f"the example exited after printing: {output}"
                output += line
            create, get = (shlex.split(line) for line in output.splitlines() if line.startswith("  "))
            kubeconfig = Path(get[1].removeprefix("--kubeconfig="))
            ports = re.findall(rf"{HOST}:(\d+)", output + kubeconfig.read_text())
            subprocess.run(create, env=environment, check=True)
            assert "greeting" in subprocess.check_output(get, env=environment, text=True)
        finally:
            os.killpg(example.pid, signal.SIGINT)       # as a terminal does
    assert example.returncode == 0
    assert not kubeconfig.parent.exists()
    assert len(ports) == 4
    for port in ports:
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((HOST, int(port))).close()


@pytest.mark.sample
def test_a_missing_program_is_named(tmp_path):
    environment = {**os.environ, "FASTKV_KUBERNETES_BIN": str(tmp_path)}
    result = subprocess.run(COMMAND, env=environment, capture_output=True, text=True)
    assert result.returncode == 1
    assert result.stderr.startswith(f"kube-apiserver not found in {tmp_path}. Install Kubernetes")
