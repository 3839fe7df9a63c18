#!/usr/bin/env bash
# Run fastkv's checks and tests. The first run creates .venv and builds fastkv. Works from any directory.
#
#   scripts/test.sh [TIER] [PYTEST OPTION...]
#   scripts/test.sh PATH... [PYTEST OPTION...]    only the tests at these paths, whatever their tier
#
#   (default)           the short tier: linters, type checks, unit and API tests, a sample of simulations, and
#                       three real nodes with a killed leader. Installs no system package and needs no root
#   --quick             the short tier without type checks and real nodes
#   --integration       adds the tests on real clusters and with other programs (Redis, PostgreSQL, Node.js, a browser),
#                       the executed README and quick start, the previous release, and a sample of the long tests.
#                       Installs missing programs as root on Debian or Ubuntu, and otherwise names them. Installs etcd
#                       3.5 and Redis clients from Debian 13, and newer Redis and Kubernetes with micromamba, into
#                       ~/.cache/fastkv, unless they are on PATH or FASTKV_KUBERNETES_BIN has Kubernetes' programs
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

# -- prerequisites -------------------------------------------------------------------------------------------------------

if selected integration; then
    need curl curl command -v curl
    need git git command -v git
    need jq jq command -v jq
    need valgrind Valgrind command -v valgrind
    need strace strace command -v strace
    need fuse3 "FUSE (fusermount3 and libfuse3)" command -v fusermount3
    need e2fsprogs mkfs.ext4 test -x /sbin/mkfs.ext4
    need iproute2 "ip (iproute2)" command -v ip
    need nftables "nft (nftables)" test -x /usr/sbin/nft
    need procps "ps and pgrep" command -v pgrep
    need groff-base "groff (groff-base)" command -v groff
    need prometheus "Prometheus and promtool" command -v promtool
    need redis-server "Redis (redis-server)" command -v redis-server
    need libnghttp2-14 libnghttp2 compgen -G "/usr/lib/*/libnghttp2.so.14"
    need nghttp2-client h2load command -v h2load
    need haproxy HAProxy test -x /usr/sbin/haproxy
    need postgresql PostgreSQL compgen -G "/usr/lib/postgresql/*/bin/initdb"
    need pgbouncer PgBouncer test -x /usr/sbin/pgbouncer
    need "nodejs npm" "Node.js and npm" command -v npm
    need "php-cli php-redis" "PHP with phpredis" php --ri redis
    need ruby Ruby command -v ruby
    need "chromium fonts-dejavu-core" "Chromium and a font" command -v chromium
    need systemd systemd-analyze command -v systemd-analyze
fi
! selected long || need golang-go Go command -v go
! selected long || need ruby-sidekiq Sidekiq command -v sidekiq
! selected long || need prometheus-redis-exporter redis_exporter command -v prometheus-redis-exporter
if selected long && [[ $EUID -eq 0 ]]; then # only root can start an engine; without one, the Docker tests are skipped
    need docker.io "a Docker engine (dockerd)" command -v dockerd
    need docker-compose docker-compose command -v docker-compose
    need debootstrap debootstrap command -v debootstrap
    need iptables iptables command -v iptables
fi
provide

cache=${XDG_CACHE_HOME:-${HOME:-$ROOT/build}/.cache}/fastkv
etcd_cache=$cache/etcd-3.5
kubernetes_version=1.34
kubernetes_cache=$cache/kubernetes-$kubernetes_version

# from_debian_13 PREFIX PACKAGE...: unpack packages that also run on older releases, without their dependencies.
from_debian_13() {
    local lists=$cache/debian-13 mirror package
    local apt=(apt-get -qq -o "Dir::Etc::SourceList=$lists.list" -o Dir::Etc::SourceParts=/dev/null
        -o "Dir::State::Lists=$lists" -o "Dir::Cache=$lists" -o Acquire::Languages=none -o "APT::Sandbox::User=$(id -un)")
    # shellcheck disable=SC2016  # apt expands this
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 2>/dev/null | sed -n 1p) || true
    [[ -n $mirror ]] || die "missing: ${*:2} of Debian 13. Unpack them into $1, or see CONTRIBUTING.md#test-tiers"
    say "installing ${*:2} from Debian 13 into $1"
    rm -rf "$1" "$1.partial" # an interrupted installation
    mkdir -p "$lists/partial" "$1.partial"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >"$lists.list"
    (cd "$1.partial" && "${apt[@]}" update && "${apt[@]}" download "${@:2}") >&2 ||
        die "cannot download ${*:2}; see CONTRIBUTING.md#test-tiers"
    for package in "$1.partial"/*.deb; do dpkg-deb --extract "$package" "$1.partial"; done
    rm "$1.partial"/*.deb
    mv "$1.partial" "$1"
}

# etcd 3.5 is the reference, and Debian 13 is the first release to have it.
provide_etcd() {
    ! command -v etcdutl >/dev/null || [[ $(etcd --version 2>/dev/null) != *' 3.5.'* ]] || return 0
    [[ -x $etcd_cache/usr/bin/etcd ]] || from_debian_13 "$etcd_cache" etcd-client etcd-server
}

# The sources of the Go, PHP and Ruby libraries that tests/redis/clients/ runs.
provide_redis_clients() {
    local package packages=(golang-github-{fzambia-sentinel,gomodule-redigo}-dev php-predis ruby-connection-pool
        ruby-redis{,-client,-cluster-client,-clustering})
    for package in "${packages[@]}"; do
        [[ -d $cache/redis-clients/usr/share/doc/$package ]] || from_debian_13 "$cache/redis-clients" "${packages[@]}"
    done
}

# nginx and Nchan are only unpacked, because their installation would start a web server.
provide_nginx() {
    local package prefix=$cache/nginx
    mkdir -p /var/lib/nginx/body || die "Nchan needs the directory /var/lib/nginx/body; create it as root"
    [[ ! -x $prefix/usr/sbin/nginx ]] || return 0
    say "installing nginx and Nchan into $prefix"
    rm -rf "$prefix" "$prefix.partial" # an interrupted installation
    mkdir -p "$prefix.partial"
    (cd "$prefix.partial" && apt-get -qq -o "APT::Sandbox::User=$(id -un)" download nginx libnginx-mod-nchan) >&2 ||
        die "cannot download nginx and libnginx-mod-nchan. Run apt-get update, or unpack them into $prefix"
    for package in "$prefix.partial"/*.deb; do dpkg-deb --extract "$package" "$prefix.partial"; done
    rm "$prefix.partial"/*.deb
    mv "$prefix.partial" "$prefix"
}

# from_conda PREFIX PACKAGE...: install programs that Debian lacks.
from_conda() {
    command -v micromamba >/dev/null || die "missing: ${*:2}. Install micromamba, or see CONTRIBUTING.md#test-tiers"
    say "installing ${*:2} into $1"
    rm -rf "$1" # an interrupted installation
    micromamba create --yes --quiet --prefix "$1" --override-channels --channel conda-forge "${@:2}" >&2 ||
        die "cannot install ${*:2}; see CONTRIBUTING.md#test-tiers"
}

has_kubernetes() { [[ -x $1/kube-apiserver && -x $1/kube-controller-manager && -x $1/kubectl ]]; }

provide_kubernetes() {
    ! has_kubernetes "${FASTKV_KUBERNETES_BIN:-$kubernetes_cache/bin}" || return 0
    [[ -z ${FASTKV_KUBERNETES_BIN:-} ]] || die "FASTKV_KUBERNETES_BIN ($FASTKV_KUBERNETES_BIN) must contain" \
        "kube-apiserver, kube-controller-manager and kubectl $kubernetes_version"
    from_conda "$kubernetes_cache" "kubernetes-server=$kubernetes_version" "kubernetes-client=$kubernetes_version"
}

# provide_program NAME PACKAGE [PROGRAM]: put the package's PROGRAM on PATH as NAME, unless there is one.
provide_program() {
    ! command -v "$1" >/dev/null || return 0
    from_conda "$cache/$1" "$2"
    mkdir -p "$cache/bin"
    ln -sf "$cache/$1/bin/${3:-$1}" "$cache/bin/$1"
}

PATH=$PATH:$cache/bin
if selected integration; then
    provide_program helm kubernetes-helm=4
    # Redis 7.4 is the reference, except for newer commands, and for other servers' own forms of stored data.
    provide_program redis-server-7.4 redis-server=7.4 redis-server
    provide_program redis-server-8.8 redis-server=8.8 redis-server
fi
if selected long; then
    provide_program valkey-server-9.1 valkey-server=9.1 valkey-server
    provide_nginx
    provide_program weed seaweedfs
    provide_program rclone rclone
    provide_program coredns coredns
    provide_program cnitool cni-plugins
    provide_program actionlint actionlint
    provide_program newest-python python=3.14 python3
fi
! selected integration || provide_redis_clients
! selected integration || provide_etcd
[[ ! -x $etcd_cache/usr/bin/etcd ]] || PATH=$etcd_cache/usr/bin:$PATH
! selected integration || provide_kubernetes
! has_kubernetes "$kubernetes_cache/bin" || export FASTKV_KUBERNETES_BIN=${FASTKV_KUBERNETES_BIN:-$kubernetes_cache/bin}
install_fastkv dev

cd "$ROOT"
export PATH="$VENV/bin:$PATH"
mkdir -p build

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

ran_tests=$(mktemp -u)

# run_pytest ARGUMENT...: run the selected tiers. The options may deselect every test of one step, but not of all.
run_pytest() {
    local status=0
    python -m pytest -q "${tiers[@]/#/--tier=}" "$@" "${options[@]}" || status=$?
    [[ $status -eq 5 ]] || : >"$ran_tests"
    [[ $status -eq 0 || $status -eq 5 ]]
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

short_tests() {
    local tiers=(short)
    run_pytest -n "$(nproc)" --dist worksteal -m "$chosen"
}

# These share clusters, and spend much of their time waiting. loadgroup takes quadratic time in the number of tests.
slow_tests() {
    local tiers=("${tiers[@]/short/integration}")
    run_pytest -n "$(($(nproc) + 1))" --dist loadgroup -m "$chosen and not alone"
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
        step "cython-lint" cython-lint fastkv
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
    step "tests" run_pytest -m "$chosen" "${paths[@]}"
    step "tests on interpreted sources" interpreted_tests "${paths[@]}"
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
