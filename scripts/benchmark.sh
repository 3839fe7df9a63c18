#!/usr/bin/env bash
# Run N operations, and report throughput and latency (p50, p90, p99, p99.9 and maximum).
#
#   scripts/benchmark.sh writes|reads|mixed N [--json]
#
# Uses the cluster at FASTKV_ENDPOINTS (binary protocol addresses) or on the default ports. If none is running, starts a
# temporary three-node cluster on free ports. Writes keys named key-….
# Accepts every option of `fastkv bench`, such as --connections, --depth, --value-bytes and --rate.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

for argument in "$@"; do
    case $argument in
        -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
    esac
done

install_fastkv
cd "$ROOT"
exec "$VENV/bin/python" -m bench "$@"
