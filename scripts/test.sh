#!/usr/bin/env bash
# Run fastkv's checks and tests. The first run creates .venv and builds fastkv. Works from any directory.
#
#   scripts/test.sh [TIER] [PYTEST OPTION...]
#   scripts/test.sh PATH... [PYTEST OPTION...]    only the tests at these paths, whatever their tier. Installs the
#                                                 programs that they need, and interprets edited Python modules
#
#   (default)           the short tier: linters, type checks, unit and API tests, a sample of simulations, and
#                       three real nodes with a killed leader. Installs no system package and needs no root
#   --quick             the short tier without type checks and real nodes
#   --integration       adds the tests on real clusters and with other programs (Redis, PostgreSQL, Node.js, a browser),
#                       the executed README and quick start, the previous release, and a sample of the long tests.
#                       Installs or names the missing programs; see scripts/provide.sh --help
#   --integration-only  only what --integration adds
#   --all               everything, including the debug build, packaging, Docker, fault sweeps and the benchmarks' tests
#
# The pytest option --no-skips fails a test that this machine cannot run. A release needs --all --no-skips.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

tiers=()
quick=false
paths=()
options=()
while [[ $# -gt 0 ]]; do
    case $1 in
        -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
        --quick) tiers=(short) quick=true ;;
        --integration) tiers=(short integration) ;;
        --integration-only) tiers=(integration) ;;
        --all) tiers=(short integration long) ;;
        -[kmnoprW] | --basetemp | --deselect | --durations | --ignore | --maxfail | --tb | --timeout)
            options+=("$1" "${2:?needs a value}")
            shift
            ;;
        -*) options+=("$1") ;;
        *) # relative to the caller's directory if it exists there, else to the project
            if [[ $1 != /* && -e ${1%%::*} ]]; then paths+=("$PWD/$1"); else paths+=("$1"); fi
            ;;
    esac
    shift
done
[[ ${#tiers[@]} -gt 0 || ${#paths[@]} -gt 0 ]] || tiers=(short)

selected() { [[ " ${tiers[*]} " == *" $1 "* ]]; }

# -- running steps -------------------------------------------------------------------------------------------------------

failures=$(mktemp)
background=''
trap 'rm -f "$failures"; [[ -z $background ]] || kill -- "-$background" 2>/dev/null' EXIT

# step NAME COMMAND...: run a command and continue if it fails, so that one run reports every failure.
step() {
    local name=$1 started=$SECONDS
    shift
    echo "== $name"
    "$@" || echo "$name" >>"$failures"
    echo "== $name: $((SECONDS - started)) s"
}

# in_background COMMAND...: run steps while the next ones run, until `finish_background` prints their output.
in_background() {
    set -m # a process group of its own, so that an interrupt of this script can stop all of it
    "$@" >build/background.log 2>&1 </dev/null &
    set +m
    background=$!
}

finish_background() {
    wait "$background" || echo "the background steps" >>"$failures"
    background=''
    cat build/background.log
}

# -- prerequisites -------------------------------------------------------------------------------------------------------

cd "$ROOT"
mkdir -p build

# Downloads leave the cores idle. If this early attempt fails, the step that builds the release reports it.
try_previous_release() { nice "$VENV/bin/python" -m tests.fixtures.checkouts || true; }
if selected integration && _has_core; then in_background try_previous_release; fi

programs=()
if selected integration; then
    programs+=(curl git jq valgrind strace fusermount3 mkfs.ext4 ip nft pgrep groff promtool redis-server libnghttp2)
    programs+=(h2load haproxy postgresql pgbouncer npm php ruby chromium systemd-analyze)
    programs+=(helm redis-clients etcd kube-apiserver)
    # Redis 7.4 is the reference, except for newer commands, and for other servers' own forms of stored data.
    programs+=(redis-server-7.4 redis-server-8.8)
fi
if selected long; then
    programs+=(go sidekiq prometheus-redis-exporter)
    programs+=(valkey-server-9.1 kvrocks rejson.so nginx weed rclone coredns cnitool actionlint)
    # Only root can start an engine; without one, the Docker tests are skipped.
    [[ $EUID -ne 0 ]] || programs+=(dockerd docker-compose debootstrap iptables)
fi
[[ ${#programs[@]} -eq 0 ]] || "$ROOT/scripts/provide.sh" "${programs[@]}"
use_cached_programs

if selected integration; then
    install_fastkv dev
elif selected short; then
    install_fastkv test
else # mypyc takes a minute, and the sources run at once
    install_fastkv dev core
    mypyc_is_current || export FASTKV_INTERPRETED=1
fi

[[ -z $background ]] || finish_background
export PATH="$VENV/bin:$PATH"

# -- running pytest ------------------------------------------------------------------------------------------------------

ran_tests=$(mktemp -u)

# run_pytest ARGUMENT...: run the selected tiers. The options may deselect every test of one step, but not of all.
run_pytest() {
    local status=0
    python -m pytest -q "${tiers[@]/#/--tier=}" "$@" "${options[@]}" || status=$?
    [[ $status -eq 5 ]] || : >"$ran_tests"
    [[ $status -eq 0 || $status -eq 5 ]]
}

# with_needed_programs COMMAND...: run tests. If they lack programs, pytest only lists those, and runs again with them.
with_needed_programs() {
    local list=$ROOT/build/missing-programs.$$ missing program
    local options=("${options[@]}" "--missing-programs=$list")
    "$@" || return
    [[ -e $list ]] || return 0
    mapfile -t missing <"$list"
    rm "$list"
    for program in "${missing[@]}"; do
        scripts/provide.sh "$program" || say "the tests that need $program cannot run"
    done
    use_cached_programs
    unset 'options[-1]'
    "$@"
}

# -- the steps -----------------------------------------------------------------------------------------------------------

chosen="not interpreted"
[[ $quick == false ]] || chosen="$chosen and not e2e"

lint() {
    step "ruff" ruff check .
    step "shellcheck" shellcheck --external-sources .ci/run scripts/*.sh deploy/docker/{fastkv,healthcheck} \
        deploy/helm/fastkv/files/*.sh
    step "tidy" python scripts/tidy.py
}

# cython-lint would start pycodestyle once for each file, which takes most of its time. One run does the same checks.
lint_cython() {
    local ignored status=0
    ignored=$(python -c 'from cython_lint.cython_lint import PYCODESTYLE_CODES as codes; print(*codes, sep=",")') || return
    pycodestyle --filename='*.pyx,*.pxd,*.pxi' --ignore="$ignored" --max-line-length=120 fastkv || status=1
    cython-lint --no-pycodestyle fastkv && return "$status"
}

# More workers than cores, because tests wait for sockets and timers, and those with real clusters wait most.
short_tests() {
    local tiers=(short)
    run_pytest -n "$(($(nproc) + 1))" --dist worksteal -m "$chosen"
}

# These share clusters. loadgroup takes quadratic time in the number of tests.
slow_tests() {
    local tiers=("${tiers[@]/short/integration}")
    run_pytest -n "$(($(nproc) + 2))" --dist loadgroup -m "$chosen and not alone"
}

quiet_tests() {
    local files
    mapfile -t files < <(grep -rl --include='test_*.py' 'mark\.alone' tests)
    run_pytest -m alone "${files[@]}"
}

# Tests that patch a module which mypyc compiles, and so need its source.
interpreted_tests() {
    local files
    mapfile -t files < <(grep -rl --include='test_*.py' 'mark\.interpreted' "${@%%::*}")
    [[ ${#files[@]} -gt 0 ]] || return 0
    [[ ${#paths[@]} -eq 0 ]] || files=("$@")
    FASTKV_INTERPRETED=1 run_pytest -p no:cacheprovider -m interpreted "${files[@]}"
}

pure_client_tests() { FASTKV_NO_EXTENSIONS=1 run_pytest --tier=short -p no:cacheprovider -m "$chosen" tests/client; }

# Without the randomised tests, which are slow when every line is counted.
raft_coverage() {
    local -x FASTKV_INTERPRETED=1 COVERAGE_FILE=build/coverage
    python -m coverage run --branch --source=fastkv/raft -m pytest -q -p no:cacheprovider tests/raft -k 'not random' &&
        python -m coverage report --show-missing --skip-covered --fail-under=98
}

# The debug build's modules have the same names as the release build's, so it lives in a copy of the project.
debug_copy=$ROOT/build/debug

build_for_debugging() {
    mkdir -p "$debug_copy"
    rm -rf "${debug_copy:?}"/{bench,config,docs,fastkv,scripts,tests} # its build directory stays, for the next run
    tar -c --format=posix --exclude='*.so' --exclude=__pycache__ bench config docs fastkv scripts tests setup.py \
        pyproject.toml README.md LICENSE | tar -x -C "$debug_copy" &&
        FASTKV_DEBUG=1 build_extensions "$debug_copy"
}

# It is several times slower, so it omits the long tier unless a step asks for that.
on_debug_build() (
    tiers=(short integration)
    cd "$debug_copy" && export PYTHONPATH=$debug_copy &&
        python -c 'import os, fastkv._core as core; assert core.__file__.startswith(os.getcwd()), core.__file__' && "$@"
)

background_steps() {
    if selected short && [[ $quick == false ]]; then
        step "mypy" mypy
        step "stubtest" python -m mypy.stubtest fastkv._core --concise --ignore-disjoint-bases \
            --ignore-unused-allowlist --allowlist .ci/stubtest-allowlist.txt
    fi
    step "tests on interpreted sources" interpreted_tests tests
    if selected integration; then
        step "build of the previous release" python -m tests.fixtures.checkouts
        step "cython-lint" lint_cython
        step "lint and types of the console" scripts/lint-console.sh
        step "branch coverage of Raft" raft_coverage
    fi
    if selected long; then
        step "client tests without extension modules" pure_client_tests
        step "debug build" build_for_debugging
        step "simulations on the debug build" on_debug_build python -m tests.sim --seed 900000 --count 3 --quiet
        step "boundary arguments on the debug build" on_debug_build run_pytest tests/boundaries
        step "crash points on the debug build" on_debug_build run_pytest --tier=long tests/faults/test_crash_points.py
    fi
}

if [[ ${#paths[@]} -gt 0 ]]; then
    step "tests" with_needed_programs run_pytest -m "$chosen" "${paths[@]}"
    step "tests on interpreted sources" with_needed_programs interpreted_tests "${paths[@]}"
else
    ! selected short || lint
    ! selected integration || step "tests that need a quiet machine" quiet_tests
    in_background background_steps
    ! selected short || step "short tests" short_tests
    ! selected integration || step "slow tests" slow_tests
    finish_background
    ! selected long || step "core and storage on the debug build" on_debug_build run_pytest -n "$(nproc)" \
        --dist worksteal -m "$chosen" tests/core tests/storage --ignore tests/storage/postgres
fi

[[ ! -s $failures ]] || die "failed: $(paste -sd';' "$failures" | sed 's/;/; /g')"
rm "$ran_tests" 2>/dev/null || die "no test matches: ${paths[*]} ${options[*]}"
say "passed in $((SECONDS / 60)) min $((SECONDS % 60)) s"
