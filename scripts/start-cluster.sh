#!/usr/bin/env bash
# Start node-1, node-2 and node-3 on this machine, in the foreground; Ctrl-C stops them. The first run creates .venv and
# builds fastkv. Works from any directory.
#
#   scripts/start-cluster.sh [--clean] [--nodes N] [--data-dir D] [--base-http-port B] [--base-raft-port B]
#                            [--shards N] [--sites N] [--postgres DSN] [--detach]
#
#   --clean             delete the previous cluster's data first
#   --nodes N           number of nodes (3)
#   --shards N          start N such clusters as shards, with Redis Cluster ports from 7000
#   --sites N           start the nodes in each of the sites a, b and so on
#   --data-dir D        data directory (data/cluster in the project)
#   --base-etcd-port B  node-i serves etcd clients on B + i - 1 (2379, or 0 for none; none with --base-raft-port)
#   --base-http-port B  node-i serves HTTP on B + i - 1 (8081)
#   --base-raft-port B  node-i serves the binary protocol on B + i - 1 (9001)
#   --postgres DSN      mirror the stores to this PostgreSQL database, one schema per node
#   --detach            return once a leader is elected; stop with scripts/stop-cluster.sh [--data-dir D]
#
# Accepts every option of `fastkv cluster up`.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

defaults=(
    --config "${KV_CONFIG-$ROOT/config/multi-node-cluster.yaml}"
    --data-dir "${KV_DATA_DIR-$ROOT/data/cluster}"
)
extra=''
for argument in "$@"; do
    case $argument in
        -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
        --postgres | --postgres=*) extra=postgres ;;
        --config | --config=*) defaults=() ;; # a custom configuration sets its own data directory
    esac
done

install_fastkv "$extra"
exec "$VENV/bin/fastkv" cluster up "${defaults[@]}" "$@"
