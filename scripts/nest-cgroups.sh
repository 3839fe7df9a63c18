#!/usr/bin/env bash
# Let a privileged container create cgroups with limits, as the tests with Docker, a kubelet or a memory limit do.
#
# In cgroup v2, only a group without processes can pass its controllers on. So this moves the container's processes into
# a child group. It does nothing with cgroup v1, or outside a cgroup namespace.
set -euo pipefail

root=/sys/fs/cgroup
[[ ${1:-} != @(-h|--help) ]] || exec sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}"
[[ -e $root/cgroup.type ]] || exit 0 # the machine's own root has no type

mkdir -p $root/init
while mapfile -t processes <$root/cgroup.procs && ((${#processes[@]})); do
    for process in "${processes[@]}"; do
        ((process)) || { echo "cannot empty $root: it has processes of another PID namespace" >&2 && exit 1; }
        echo "$process" >$root/init/cgroup.procs || [[ ! -e /proc/$process ]]
    done
done
sed -E 's/[a-z_]+/+&/g' $root/cgroup.controllers >$root/cgroup.subtree_control
