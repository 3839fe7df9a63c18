#!/usr/bin/env bash
# Inspect each node of a cluster: its health, data and log, and whether it serves requests.
#
#   scripts/inspect-db.sh [all|status|data|raft|test] [OPTION...]
#
#   status  each node's health and leader
#   data    each node's keys and values, and whether the nodes agree
#   raft    each node's Raft log; with --data-dir DIR/NODE_ID, the log of a stopped node
#   test    a put, get and delete through each node
#   all     all of the above (the default); takes no options
#
# Uses the cluster at FASTKV_ENDPOINTS (binary protocol addresses) or on the default ports. Accepts the options of
# `fastkv inspect`, such as --json, --watch SECONDS and --limit N. Exits with 0 if no problem is found.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

for argument in "$@"; do
    case $argument in
        -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
    esac
done

what=${1:-all}
[[ $# -gt 0 ]] && shift
case $what in
    status | data | raft | test)
        install_fastkv
        exec "$VENV/bin/fastkv" inspect "$what" "$@"
        ;;
    all)
        [[ $# -eq 0 ]] || die "'all' takes no options: pass them to status, data, raft or test"
        install_fastkv
        status=0
        for what in status data raft test; do
            printf '== %s\n' "$what"
            "$VENV/bin/fastkv" inspect "$what" || status=$?
        done
        exit "$status"
        ;;
    *) say "unknown command '$what': expected all, status, data, raft or test" && exit 2 ;;
esac
