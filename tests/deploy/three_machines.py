"""Three machines in network namespaces, on which the commands of deployment.md and backup.md are carried out.

`python -m tests.deploy.three_machines DIRECTORY` leaves this machine's network for an empty one, and prints, as JSON,
what the last commands said. Each machine has a directory in the place of its `/etc`, `/var/lib` and `/backup`.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
from pathlib import Path

from fastkv.chaos.namespaces import NamespaceNetwork, enter
from tests.deploy.compose import ROOT
from tests.e2e.cluster import eventually

NODES = ("node-1", "node-2", "node-3")
LIMIT_S = 60.0
PASSWORD = "correct horse"
PROGRAM = "/usr/local/lib/fastkv/bin/fastkv"
OF_THE_MACHINE = re.compile(r"(?<![\w.])(/etc/fastkv|/var/lib/fastkv|/backup)\b")

OF_SYSTEMD = re.compile(r"^systemctl|/systemd/system/|^install -d -o fastkv")


def blocks(page: str, heading: str) -> list[list[str]]:
    """The commands of each example under a heading."""
    text = (ROOT / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [block.splitlines() for block in re.findall(r"```bash\n(.*?)```", text, re.DOTALL)]


class Machine:
    """One of the three, with a shell."""

    def __init__(self, network: NamespaceNetwork, node_id: str, shared: Path) -> None:
        self._network = network
        self._shared = shared
        self.node_id = node_id
        self.root = shared / node_id
        self._node: subprocess.Popen[bytes] | None = None

    def here(self, text: str) -> str:
        """With the machine's own directories."""
        return OF_THE_MACHINE.sub(lambda found: f"{self.root}{found[1]}", text)

    def _command(self, script: str) -> list[str]:
        fastkv = f'fastkv() {{ {sys.executable} -m fastkv "$@"; }}'
        return self._network.command(self.node_id, ["bash", "-ec", f"{fastkv}\n{script}"])

    def run(self, lines: list[str], **environ: str) -> subprocess.CompletedProcess[str]:
        """Carry out lines in one shell. What only systemd can do, and the account of the node, are left out."""
        script = self.here("\n".join(line for line in lines if not OF_SYSTEMD.search(line)))
        script = script.replace("-g fastkv ", "").replace("deploy/systemd/", f"{self.root}/deploy/")
        return subprocess.run(
            self._command(script), cwd=self._shared, env={**os.environ, "PYTHONPATH": str(ROOT), **environ},
            input=f"{PASSWORD}\n", capture_output=True, text=True, timeout=LIMIT_S, check=False,
        )  # fmt: skip

    def checked(self, lines: list[str], **environ: str) -> str:
        """What they say, if all went well."""
        done = self.run(lines, **environ)
        assert done.returncode == 0, f"{self.node_id}: {lines}: {done.stdout}{done.stderr}"
        return done.stdout

    def deliver(self) -> None:
        """The files of deploy/systemd, as somebody has edited them for this machine."""
        (self.root / "deploy").mkdir(parents=True)
        for file in (ROOT / "deploy" / "systemd").iterdir():
            text = self.here(file.read_text()).replace("RAFT_NODE_ID=node-1", f"RAFT_NODE_ID={self.node_id}")
            (self.root / "deploy" / file.name).write_text(text)

    def unit(self, name: str) -> str:
        """What a unit starts, with the environment that it reads. A credential is read where it comes from."""
        text = (self.root / "deploy" / name).read_text()
        for credential, source in re.findall(r"^LoadCredential=(\w+):(\S+)", text, re.MULTILINE):
            text = text.replace(f"/run/credentials/%n/{credential}", source)
        given = re.findall(r"^Environment(File)?=(\S+)", text, re.MULTILINE)
        (start,) = re.findall(rf"^ExecStart={PROGRAM} (.*)", text, re.MULTILINE)
        read = "\n".join(f". {what}" if is_file else what for is_file, what in given)
        return f"set -a\n{read}\nexec {sys.executable} -m fastkv {start}"

    def start(self) -> None:
        """As `systemctl enable --now fastkv` does."""
        with (self.root / "log").open("wb") as log:
            environ = {**os.environ, "PYTHONPATH": str(ROOT)}
            self._node = subprocess.Popen(self._command(self.unit("fastkv.service")), stderr=log, env=environ)

    def stop(self) -> int:
        """Its exit status."""
        if self._node is None:
            return 0
        self._node.terminate()
        return self._node.wait(LIMIT_S)


def follow(machines: list[Machine]) -> dict[str, object]:
    """The pages, from top to bottom."""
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
        """A busy machine may take longer to check a password than the command waits for a node."""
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
    """Begin and end the network and the nodes."""
    network = NamespaceNetwork(["none", *NODES])      # the first would be 10.0.0.10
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
