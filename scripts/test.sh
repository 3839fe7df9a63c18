#!/usr/bin/env bash
# Run the whole test suite: the linters, the type checkers, the compiled core's tests on a debug build, the consensus
# core's branch coverage, and all tests. What needs no quiet machine runs side by side.
# The first run makes .venv and builds fastkv into it. Works from any directory.
#
#   scripts/test.sh [--quick] [PYTEST ARGUMENT...]
#
#   --quick  without nodes as processes, slow tests, type checks and the debug build: some four minutes, once
#            everything is installed
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

quick=false
arguments=()
for argument in "$@"; do
    case $argument in
        -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
        --quick) quick=true ;;
        *) arguments+=("$argument") ;;
    esac
done

need curl curl command -v curl
need util-linux chrt command -v chrt
need jq jq command -v jq
need strace strace command -v strace
need fuse3 "FUSE (fusermount3 and libfuse3)" command -v fusermount3
need e2fsprogs mkfs.ext4 command -v mkfs.ext4
need iproute2 "ip (iproute2)" command -v ip
need nftables "nft (nftables)" command -v nft
need procps "ps and pgrep" command -v pgrep
need groff-base "groff (groff-base)" command -v groff
need prometheus "Prometheus and promtool" command -v promtool
need redis-server "Redis (redis-server)" command -v redis-server
need postgresql PostgreSQL compgen -G "/usr/lib/postgresql/*/bin/initdb"
need "chromium fonts-dejavu-core" "Chromium and a font" command -v chromium
need wamerican "a word list (/usr/share/dict/words)" test -r /usr/share/dict/words
if [[ $quick == false && $EUID -eq 0 ]]; then
    # For tests/deploy/test_docker*.py, which only root can give an engine. Where there is none, it is skipped, loudly.
    need docker.io "a Docker engine (dockerd)" command -v dockerd
    need docker-compose docker-compose command -v docker-compose
    need debootstrap debootstrap command -v debootstrap
    need iptables iptables command -v iptables
fi
provide
install_fastkv dev

cd "$ROOT"
export PATH="$VENV/bin:$PATH"
# The tests start thousands of processes. Without bytecode, each would first translate the sources.
unset PYTHONDONTWRITEBYTECODE
failed=()

# step NAME COMMAND...: run one part; go on where it fails, so that one run says all there is to say.
step() {
    local name=$1
    shift
    say "== $name"
    "$@" || failed+=("$name")
}

beside_names=()
beside_groups=()

# beside NAME COMMAND...: begin one part, which runs beside the next steps until `joined`.
beside() {
    local log=build/beside-${#beside_names[@]}.log
    beside_names+=("$1")
    shift
    mkdir -p build
    set -m # a process group of its own, so that all of it ends where this script is interrupted
    "$@" >"$log" 2>&1 &
    set +m
    beside_groups+=($!)
    trap 'kill -- "${beside_groups[@]/#/-}" 2>/dev/null' EXIT
}

# Wait for those parts, and show what they have said.
joined() {
    local number
    for number in "${!beside_names[@]}"; do
        wait "${beside_groups[number]}" || failed+=("${beside_names[number]}")
        say "== ${beside_names[number]}"
        cat "build/beside-$number.log"
    done
    trap - EXIT
    beside_names=()
    beside_groups=()
}

# What waits for no real clock takes only the processor time that the other tests leave.
in_spare_time=(chrt --idle 0)
patient_tests=(python -m pytest --timeout=1800 -p no:cacheprovider)

# The core again with bounds checks, overflow checks and assertions on, also under simulated faults. Built in a copy,
# because an extension module of a debug build has the same file name as the one that the other tests use.
debug_copy=build/debug
debug_build_tests() {
    rm -rf "$debug_copy" && mkdir -p "$debug_copy" &&
        cp -R config docs fastkv scripts tests setup.py pyproject.toml README.md LICENSE "$debug_copy" &&
        find "$debug_copy" -name '*.so' -delete || return
    (
        cd "$debug_copy" &&
            FASTKV_DEBUG=1 "${in_spare_time[@]}" python setup.py --quiet build_ext --inplace &&
            python -c 'import os, fastkv; assert fastkv.__file__.startswith(os.getcwd()), fastkv.__file__' &&
            "${in_spare_time[@]}" "${patient_tests[@]}" -q tests/core &&
            "${in_spare_time[@]}" python -m tests.sim --seed 900000 --count 10 --quiet
    )
}

# These need the disk, so they do not run beside nodes.
debug_storage_tests() { (cd "$debug_copy" && "${patient_tests[@]}" -q -n "$(nproc)" tests/storage); }

# The tests of consensus once more, on its sources, so that their coverage can be measured. Without the random lives,
# which take long when every line is counted.
consensus_coverage() {
    local data=build/coverage
    local -x FASTKV_INTERPRETED=1
    python -m coverage run --branch --source=fastkv/raft --data-file="$data" -m pytest -q -p no:cacheprovider tests/raft \
        -k 'not random' &&
        python -m coverage report --data-file="$data" --show-missing --skip-covered --fail-under=98
}

tests_in_spare_time() {
    local status=0 tests=("${in_spare_time[@]}" "${patient_tests[@]}")
    "${tests[@]}" -m "not interpreted${chosen:+ and $chosen}" "${virtual[@]}" || status=1
    FASTKV_INTERPRETED=1 "${tests[@]}" -m "interpreted${chosen:+ and $chosen}" || status=1
    return $status
}

step "ruff" ruff check .
step "cython-lint" cython-lint fastkv
if [[ $quick == false ]]; then
    step "shellcheck" shellcheck --external-sources .ci/run scripts/*.sh deploy/docker/fastkv deploy/docker/healthcheck
    beside "mypy" mypy
    beside "stubtest" python -m mypy.stubtest fastkv._core --concise --ignore-disjoint-bases \
        --ignore-unused-allowlist --allowlist .ci/stubtest-allowlist.txt
    beside "branch coverage of the consensus core" consensus_coverage
fi

# What a busy machine cannot upset goes first, a test for each processor. The others have the machine for themselves.
robust=(
    tests/deploy/test_docker*.py tests/e2e/test_packages.py # compilers and downloads
    tests/core tests/kv tests/offline tests/storage tests/wire
    tests/faults/test_crash_then_power_loss.py tests/faults/test_damage_sweep.py tests/test_site.py
)
virtual=(tests/node tests/raft tests/sim)
fast="not slow and not e2e"
chosen=""
[[ $quick == false ]] || chosen=$fast
side_by_side=(python -m pytest -n "$(nproc)" --dist loadgroup)
if [[ ${#arguments[@]} -gt 0 ]]; then
    [[ $quick == true ]] || beside "the core's tests on a debug build" debug_build_tests
    joined
    step "tests" python -m pytest -m "$chosen" "${arguments[@]}"
else
    others=("${robust[@]/#/--ignore=}" "${virtual[@]/#/--ignore=}")
    step "tests side by side" "${side_by_side[@]}" -m "not interpreted${chosen:+ and $chosen}" "${robust[@]}"
    joined # those checks have taken the time in which these wait for downloads
    step "quick tests side by side" "${side_by_side[@]}" -m "not interpreted and $fast" "${others[@]}"
    beside "tests on a virtual clock, and those that replace compiled code" tests_in_spare_time
    if [[ $quick == false ]]; then
        beside "the core's tests on a debug build" debug_build_tests
        step "tests one after the other" python -m pytest -m "slow or e2e" "${others[@]}"
    fi
    joined
fi
[[ $quick == true ]] || step "the storage's tests on a debug build" debug_storage_tests

if [[ ${#failed[@]} -gt 0 ]]; then
    die "failed: $(printf '%s, ' "${failed[@]}" | sed 's/, $//')"
fi
