"""Runs the commands of deployment.md and backup.md on three machines simulated by network namespaces.

`python -m tests.deploy.three_machines DIRECTORY` enters an empty network namespace and prints the output of the last
commands as JSON. Each machine has its own directory in place of `/etc`, `/var/lib` and `/backup`.
"""

import asyncio
import json
import os
import re
import subprocess
import sys
from pathlib import Path

from fastkv.chaos.injection.namespaces import NamespaceNetwork, enter
from tests.deploy.compose import ROOT
from tests.framework.cluster import eventually

NODES = ("node-1", "node-2", "node-3")
LIMIT_S = 60.0
PASSWORD = "correct horse"
PROGRAM = "/usr/local/lib/fastkv/bin/fastkv"
OF_THE_MACHINE = re.compile(r"(?<![\w.])(/etc/fastkv|/var/lib/fastkv|/backup)\b")

OF_SYSTEMD = re.compile(r"^systemctl|/systemd/system/|^install -d -o fastkv")


def blocks(page: str, heading: str) -> list[list[str]]:
    """Return the lines of each bash block under a heading."""
    text = (ROOT / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [block.splitlines() for block in re.findall(r"```bash\n(.*?)```", text, re.DOTALL)]


class Machine:
    """One simulated machine, with a shell."""

    def __init__(self, network: NamespaceNetwork, node_id: str, shared: Path) -> None:
        self._network = network
        self._shared = shared
        self.node_id = node_id
        self.root = shared / node_id
        self._node: subprocess.Popen[bytes] | None = None

    def here(self, text: str) -> str:
        """Rewrite the paths in `text` to this machine's directories."""
        return OF_THE_MACHINE.sub(lambda found: f"{self.root}{found[1]}", text)

    def _command(self, script: str) -> list[str]:
        fastkv = f'fastkv() {{ {sys.executable} -m fastkv "$@"; }}'
        return self._network.command(self.node_id, ["bash", "-ec", f"{fastkv}\n{script}"])

    def run(self, lines: list[str], **environ: str) -> subprocess.CompletedProcess[str]:
        """Run lines in one shell, skipping those that need systemd or the node's system account."""
        script = self.here("\n".join(line for line in lines if not OF_SYSTEMD.search(line)))
        script = script.replace("-g fastkv ", "").replace("deploy/systemd/", f"{self.root}/deploy/")
        return subprocess.run(
            self._command(script), cwd=self._shared, env={**os.environ, "PYTHONPATH": str(ROOT), **environ},
            input=f"{PASSWORD}\n", capture_output=True, text=True, timeout=LIMIT_S, check=False,
        )  # fmt: skip

    def checked(self, lines: list[str], **environ: str) -> str:
        """Run lines that must succeed, and return their output."""
        done = self.run(lines, **environ)
        assert done.returncode == 0, f"{self.node_id}: {lines}: {done.stdout}{done.stderr}"
        return done.stdout

    def deliver(self) -> None:
        """Copy the files of deploy/systemd, edited for this machine."""
        (self.root / "deploy").mkdir(parents=True)
        for file in (ROOT / "deploy" / "systemd").iterdir():
            text = self.here(file.read_text()).replace("RAFT_NODE_ID=node-1", f"RAFT_NODE_ID={self.node_id}")
            (self.root / "deploy" / file.name).write_text(text)

    def unit(self, name: str) -> str:
        """Return a script that runs a unit's command with its environment. Credentials are read from their source."""
        text = (self.root / "deploy" / name).read_text()
        for credential, source in re.findall(r"^LoadCredential=(\w+):(\S+)", text, re.MULTILINE):
            text = text.replace(f"/run/credentials/%n/{credential}", source)
        given = re.findall(r"^Environment(File)?=(\S+)", text, re.MULTILINE)
        (start,) = re.findall(rf"^ExecStart={PROGRAM} (.*)", text, re.MULTILINE)
        read = "\n".join(f". {what}" if is_file else what for is_file, what in given)
        return f"set -a\n{read}\nexec {sys.executable} -m fastkv {start}"

    def start(self) -> None:
        """Start the node, as `systemctl enable --now fastkv` does."""
        with (self.root / "log").open("wb") as log:
            environ = {**os.environ, "PYTHONPATH": str(ROOT)}
            self._node = subprocess.Popen(self._command(self.unit("fastkv.service")), stderr=log, env=environ)

    def stop(self) -> int:
        """Stop the node and return its exit status."""
        if self._node is None:
            return 0
        self._node.terminate()
        return self._node.wait(LIMIT_S)


def follow(machines: list[Machine]) -> dict[str, object]:
    """Run the commands of the pages in order."""
    first, second, _ = machines
    _, certificates, installed, begun = blocks("deployment.md", "systemd")
    (backup,) = [block for block in blocks("backup.md", "Schedule backups") if "backup-job" in "".join(block)]
    for machine in machines:
        machine.deliver()
    first.checked(certificates)
    for machine in machines:
        machine.checked([line.replace("node-1", machine.node_id) for line in installed])
        machine.start()
    ready = "curl --fail --silent --cacert /etc/fastkv/ca.crt https://10.0.0.11:8081/readyz"
    eventually(lambda: first.run([ready]).returncode == 0, within_s=LIMIT_S, what="a leader")
    stranger = second.run([line.replace("alice", "mallory") for line in begun[:2]])
    *signed_up, status = begun
    first.checked(signed_up, FASTKV_PASSWORD=PASSWORD)
    signed_in = [line for line in begun if line.startswith("export")]

    def whole() -> str:
        """Return the status, or "" to retry: on a busy machine a password check may outlast the command's timeout."""
        output = first.run([*signed_in, status], FASTKV_PASSWORD=PASSWORD).stdout
        return output if "Unreachable" not in output else ""

    output = eventually(whole, within_s=LIMIT_S, what="the status of all")
    (second.root / "backup").mkdir()
    second.checked([*signed_in, *backup], FASTKV_PASSWORD=PASSWORD)
    saved = second.run([second.unit("fastkv-backup.service")])
    return {
        "a stranger": stranger.stderr,
        "status": output,
        "without a name": second.run([*signed_in[:1], "fastkv get a"]).stderr,
        "backup": [saved.returncode, saved.stderr, len(list((second.root / "backup").glob("*.fkvbackup")))],
        "token": oct((second.root / "etc/fastkv/backup-token").stat().st_mode)[-3:],
    }


async def run(directory: Path) -> dict[str, object]:
    """Set up the network, follow the pages, and stop the nodes."""
    network = NamespaceNetwork(["none", *NODES])      # skip the first address, 10.0.0.10
    await network.start()
    machines = [Machine(network, node_id, directory) for node_id in NODES]
    try:
        found = follow(machines)
    finally:
        stopped = [machine.stop() for machine in machines]
        await network.close()
    return {**found, "stopped": stopped}


if __name__ == "__main__":
    enter()
    print(json.dumps(asyncio.run(run(Path(sys.argv[1])))))
