#!/usr/bin/env bash
# Stop the cluster started by scripts/start-cluster.sh --detach. Does nothing if it is not running.
#
#   scripts/stop-cluster.sh [--data-dir D]
#
#   --data-dir D  the data directory that the cluster was started with (data/cluster in the project)
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

for argument in "$@"; do
    case $argument in
        -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
    esac
done

if [[ ! -x $VENV/bin/fastkv ]]; then
    say "nothing to stop: fastkv is not installed in .venv, so no cluster was started from this checkout"
    exit 0
fi
exec "$VENV/bin/fastkv" cluster stop --data-dir "${KV_DATA_DIR-$ROOT/data/cluster}" "$@"
