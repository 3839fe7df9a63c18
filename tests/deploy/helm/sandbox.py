"""Runs a command with its own network, mounts, processes and cgroups, so that a kubelet changes nothing outside."""

import os
import subprocess
import uuid
from pathlib import Path

from tests.framework.cluster import eventually

KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000, "kernel/keys/root_maxbytes": 25_000_000,
}  # fmt: skip
"""The kubelet would set these for the whole machine. It is shown files that already have the values."""
UNSHARE = "unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc"


def run_in_sandbox(command, *, timeout_s, **options):
    """Run the command, and kill everything that it leaves running."""
    name = f"fastkv-test-{uuid.uuid4().hex[:8]}"
    groups, outside, inside = [], [], []
    try:
        for point, kind, controllers, parent in _hierarchies():
            group = parent / name
            group.mkdir()
            groups.append(group)
            if controllers == "cpuset":
                for setting in ("cpuset.cpus", "cpuset.mems"):
                    (group / setting).write_text((parent / setting).read_text())
            outside.append(f"echo $$ > {group}/cgroup.procs")
            inside.append(f"umount --lazy {point}; mount -t {kind} -o {controllers or 'rw'} {kind} {point}")
        inside += [f"mount -t tmpfs tmpfs {path}" for path in ("/run", "/var/lib", "/var/log")]
        for number, (setting, value) in enumerate(KERNEL_SETTINGS.items()):
            inside.append(f"echo {value} > /run/{number}; mount --bind /run/{number} /proc/sys/{setting}")
        inside += ["mount --make-rshared /", '"$@"', "exit"]        # the shell stays, and reaps orphans
        outside.append(f'exec {UNSHARE} bash -ec "$0" sandbox "$@"')
        script = ["bash", "-ec", "\n".join(outside), "\n".join(inside)]
        return subprocess.run([*script, *command], timeout=timeout_s, check=False, **options)
    finally:
        for group in groups:
            _remove(group)


def _hierarchies():
    """Yield each cgroup mount, its type and controllers, and the directory of this process's group."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    for _, point, kind, flags, *_ in map(str.split, Path("/proc/mounts").read_text().splitlines()):
        if kind in ("cgroup", "cgroup2"):
            controllers = next((names for names in own if names.split(",")[0] in flags.split(",")), "")
            yield point, kind, controllers, Path(point + own[controllers])


def _remove(group):
    for directory, _, _ in os.walk(group, topdown=False):
        eventually(
            lambda directory=directory: subprocess.run(["rmdir", directory], capture_output=True).returncode == 0,
            within_s=60, what=f"the end of the processes in {directory}",
        )  # fmt: skip
