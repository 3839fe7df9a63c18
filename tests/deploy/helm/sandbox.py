"""Runs a command with its own network, mounts, processes and cgroups, so that a kubelet changes nothing outside."""

import os
import shlex
import subprocess
import uuid
from pathlib import Path

from tests.deploy.compose import ROOT
from tests.framework.cluster import eventually

KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000, "kernel/keys/root_maxbytes": 25_000_000,
}  # fmt: skip
"""The kubelet would set these for the whole machine. It is shown files that already have the values."""
UNSHARE = "unshare --net --mount --pid --uts --ipc --fork --kill-child --mount-proc"
CGROUPS = "/sys/fs/cgroup"
"""The only hierarchy of cgroup v2. Those of v1 are below it."""


def run_in_sandbox(command, *, timeout_s, **options):
    """Run the command, and kill everything that it leaves running."""
    name = f"fastkv-test-{uuid.uuid4().hex[:8]}"
    groups, outside, mounts = [], [], []
    try:
        for point, kind, controllers, parent in _hierarchies():
            group = parent / name
            group.mkdir()
            groups.append(group)
            if controllers == "cpuset":
                for setting in ("cpuset.cpus", "cpuset.mems"):
                    (group / setting).write_text((parent / setting).read_text())
            if point == CGROUPS:
                available = (parent / "cgroup.controllers").read_text().split()
                (parent / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in available))
            for weight in group / "cpu.shares", group / "cpu.weight":
                if weight.exists():     # by default, all pods together would get as much as one other process
                    weight.write_text(str(4 * int(weight.read_text())))
            outside.append(f"echo $$ > {group}/cgroup.procs")
            mounts.append(f"umount --lazy {point}; mount -t {kind} -o {controllers or 'rw'} {kind} {point}")
        inside = [f"mount -t tmpfs tmpfs {path}" for path in ("/run", "/var/lib", "/var/log")]
        for number, (setting, value) in enumerate(KERNEL_SETTINGS.items()):
            inside.append(f"echo {value} > /run/{number}; mount --bind /run/{number} /proc/sys/{setting}")
        inside += ["mount --make-rshared /", '"$@"', "exit"]        # the shell stays, and reaps orphans
        script = [
            *_then_run(*outside), "unshare", "--cgroup", "--mount",
            # Before the PID namespace, from which `unshare` itself could not be moved.
            *_then_run(*mounts, shlex.quote(str(ROOT / "scripts/nest-cgroups.sh"))),
            *UNSHARE.split(), "bash", "-ec", "\n".join(inside), "sandbox",
        ]  # fmt: skip
        return subprocess.run([*script, *command], timeout=timeout_s, check=False, **options)
    finally:
        for group in groups:
            _remove(group)


def _then_run(*lines):
    """Return a command that executes the lines, and then the command that follows it."""
    return "bash", "-ec", "\n".join([*lines, 'exec "$@"']), "sandbox"


def _hierarchies():
    """Yield each cgroup mount, its type and controllers, and the parent for a new group.

    That is this process's group, except in v2, where a group with processes cannot pass its controllers on.
    """
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    for _, point, kind, flags, *_ in map(str.split, Path("/proc/mounts").read_text().splitlines()):
        if kind in ("cgroup", "cgroup2"):
            controllers = next((names for names in own if names.split(",")[0] in flags.split(",")), "")
            yield point, kind, controllers, Path(point if point == CGROUPS else point + own[controllers])


def _remove(group):
    for directory, _, _ in os.walk(group, topdown=False):
        eventually(
            lambda directory=directory: subprocess.run(["rmdir", directory], capture_output=True).returncode == 0,
            within_s=60, what=f"the end of the processes in {directory}",
        )  # fmt: skip
