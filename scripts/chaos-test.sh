#!/usr/bin/env bash
# Inject faults into a real cluster under load, and check its consistency guarantees.
#
#   scripts/chaos-test.sh random-failures|network-partition|load-test-with-failures|two-sites|two-shards
#       [--seconds N] [--seed S] [--nodes 3|5] [--network proxies|namespaces] [--output DIR] [--json]
#   scripts/chaos-test.sh check HISTORY
#
# Starts a temporary cluster on free ports. Writes the client history, the verdict, a timeline (JSON and image) and the
# node logs to DIR (default: data/chaos/MODE-SEED). --network namespaces requires root, iproute2 and nftables.
# Exit status: 0 if no acknowledged write was lost, the history is linearizable, all nodes agree, and the run did enough
# to be conclusive; 1 otherwise; 2 if the run cannot be set up as requested.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

namespaces=false
for argument in "$@"; do
    case $argument in
        namespaces | --network=namespaces) namespaces=true ;;
        -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
    esac
done

if [[ $namespaces == true && $EUID -eq 0 ]]; then
    need iproute2 "ip (iproute2)" command -v ip
    need nftables "nft (nftables)" command -v nft
    provide
fi
install_fastkv chaos
exec "$VENV/bin/fastkv" chaos "$@"
