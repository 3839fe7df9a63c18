# shellcheck shell=bash
# Shared helpers for the scripts: check and install prerequisites, and keep .venv up to date.
# Source this file; do not run it. It assumes only bash and coreutils, and checks for everything else.

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
VENV="$ROOT/.venv"
STAMP="$VENV/fastkv-stamp"
MINIMUM_PYTHON=3.14 # as in .python-version

say() { printf '%s\n' "$*" >&2; }

die() {
    say "$(basename "$0"): $*"
    exit 1
}

# -- prerequisites -------------------------------------------------------------------------------------------------------

_missing_packages=()
_missing_names=()

# need PACKAGE NAME TEST...: record the Debian package PACKAGE as missing unless the command TEST succeeds.
need() {
    local package=$1 name=$2
    shift 2
    if ! "$@" >/dev/null 2>&1; then
        _missing_packages+=("$package")
        _missing_names+=("$name")
    fi
}

# Exit with one line that names everything `need` found missing.
require() {
    [[ ${#_missing_packages[@]} -gt 0 ]] || return 0
    local names
    names=$(printf '%s, ' "${_missing_names[@]}")
    die "missing: ${names%, }. On Debian or Ubuntu: sudo apt-get install ${_missing_packages[*]}"
}

# Install what `need` found missing if this is root on a system with apt; otherwise behave as `require`.
provide() {
    [[ ${#_missing_packages[@]} -gt 0 ]] || return 0
    if [[ $EUID -ne 0 ]] || ! command -v apt-get >/dev/null; then require; fi
    local names packages=("${_missing_packages[@]}")
    names=$(printf '%s, ' "${_missing_names[@]}")
    _missing_packages=()
    _missing_names=()
    say "installing ${names%, }"
    export DEBIAN_FRONTEND=noninteractive
    # The package lists may be missing or stale. An update that fails for one source may still be sufficient.
    apt-get update -qq || say "apt-get update failed; continuing with the existing package lists"
    # Word splitting is intended: an entry may name several packages.
    # shellcheck disable=SC2068
    apt-get install -y -qq --no-install-recommends ${packages[@]} >&2 ||
        die "cannot install ${packages[*]}; install it manually and retry"
}

# Where scripts/provide.sh puts the programs that are not system packages.
CACHE=${XDG_CACHE_HOME:-${HOME:-$ROOT/build}/.cache}/fastkv
ETCD_CACHE=$CACHE/etcd-3.5
KUBERNETES_VERSION=1.34
KUBERNETES_CACHE=$CACHE/kubernetes-$KUBERNETES_VERSION

NODE_VERSION=26 # as in .node-version
NODE_CACHE=$CACHE/node-$NODE_VERSION

has_node() {
    local version
    version=$(node --version 2>/dev/null) && version=${version#v} && ((${version%%.*} >= NODE_VERSION)) &&
        command -v npm >/dev/null
}

has_kubernetes() { [[ -x $1/kube-apiserver && -x $1/kube-controller-manager && -x $1/kubectl ]]; }

# Let the tests find the programs in the cache.
use_cached_programs() {
    PATH=$PATH:$CACHE/bin
    [[ ! -x $ETCD_CACHE/usr/bin/etcd ]] || PATH=$ETCD_CACHE/usr/bin:$PATH
    [[ ! -x $NODE_CACHE/bin/node ]] || PATH=$NODE_CACHE/bin:$PATH
    ! has_kubernetes "$KUBERNETES_CACHE/bin" || export FASTKV_KUBERNETES_BIN=${FASTKV_KUBERNETES_BIN:-$KUBERNETES_CACHE/bin}
}

# Set PYTHON to the first interpreter that is new enough and has pip and venv. The tested version comes before a newer
# one, for which a dependency may have no wheel.
find_python() {
    local candidate
    for candidate in "${PYTHON:-}" "python$MINIMUM_PYTHON" python3; do
        if [[ -n $candidate ]] && _is_good_python "$candidate"; then
            PYTHON=$(command -v "$candidate")
            return 0
        fi
    done
    return 1
}

_is_good_python() {
    "$1" -c "import sys, ensurepip, venv; sys.exit(sys.version_info < (${MINIMUM_PYTHON/./, }))" >/dev/null 2>&1
}

_find_compiler() {
    if [[ -n ${CC:-} ]]; then
        command -v "${CC%% *}" >/dev/null && echo "$CC"
    else
        command -v cc || command -v gcc || command -v clang
    fi
}

_headers_package() { "$PYTHON" -c 'import sys; print("python%d.%d-dev" % sys.version_info[:2])'; }

_has_headers() { "$PYTHON" -c 'import os, sysconfig as s; open(os.path.join(s.get_path("include"), "Python.h"))'; }

# Check, before anything is downloaded or compiled, that this machine can build the server.
check_prerequisites() {
    [[ $OSTYPE == linux* ]] ||
        die "the fastkv server runs only on Linux. Use Docker (docs/deployment.md), or 'pip install .' for the client"
    need "gcc libc6-dev" "a C compiler" _find_compiler
    if ! find_python; then
        local how="Get it with \`uv python install $MINIMUM_PYTHON\` (docs/install.md has other ways), or set PYTHON to its path"
        [[ ${#_missing_packages[@]} -eq 0 ]] || how+=". A C compiler is missing too: sudo apt-get install gcc libc6-dev"
        die "missing: Python $MINIMUM_PYTHON, with pip and venv. $how"
    fi
    require
    need "$(_headers_package)" "Python's headers (Python.h)" _has_headers
    require
    echo '#include <stdio.h>
int main(void) { return 0; }' | $(_find_compiler) -x c -o /dev/null - ||
        die "the C compiler '$(_find_compiler)' cannot build a program. On Debian or Ubuntu: sudo apt-get install gcc libc6-dev"
}

# -- .venv ---------------------------------------------------------------------------------------------------------------

# Print a digest of the given files and of the Python version.
_digest() { { "$VENV/bin/python" -VV && cat "$@"; } | sha256sum | cut -d' ' -f1; }

_has_core() { "$VENV/bin/python" -c 'import fastkv._core' 2>/dev/null; }

mypyc_is_current() { "$VENV/bin/python" -c 'import fastkv; assert not fastkv.compiled.needs_build()' 2>/dev/null; }

PIP_INSTALL=(install --quiet --disable-pip-version-check --no-compile)

# Install pip and what pyproject.toml requires for a build. pip runs from the wheel that comes with Python, because
# ensurepip would spend ten seconds on byte-compiling it.
_install_build_tools() {
    local tools
    mapfile -t tools < <("$VENV/bin/python" -c 'import ensurepip, glob, sys, sysconfig, tomllib
places = [ensurepip.__path__[0] + "/_bundled", sysconfig.get_config_var("WHEEL_PKG_DIR")]
print(max(wheel for place in places if place for wheel in glob.glob(place + "/pip-*.whl")))
print(*tomllib.load(sys.stdin.buffer)["build-system"]["requires"], sep="\n")' <"$ROOT/pyproject.toml")
    if [[ -x $VENV/bin/pip ]]; then
        "$VENV/bin/python" -m pip "${PIP_INSTALL[@]}" "${tools[@]:1}" >&2
    else
        "$VENV/bin/python" "${tools[0]}/pip" "${PIP_INSTALL[@]}" "${tools[@]}" >&2
    fi
}

# Install the dependencies, the `fastkv` command and a link to the sources. `build_extensions` does the compiling.
_install_package() {
    FASTKV_CLIENT_ONLY=1 "$VENV/bin/python" -m pip "${PIP_INSTALL[@]}" --no-build-isolation --editable "$ROOT${1:+[$1]}" >&2
}

# Copy a build's output to the file $1, and show its "[n/total] step" lines: all on a terminal, else every tenth.
_show_progress() {
    local line
    while IFS= read -r line; do
        printf '%s\n' "$line" >&3
        [[ $line =~ ^\[\ *([0-9]+)/([0-9]+)\] ]] || continue
        if [[ -t 2 ]]; then
            printf '\r\e[K  %.76s' "$line" >&2
        elif ((BASH_REMATCH[1] % 10 == 0 || BASH_REMATCH[1] == BASH_REMATCH[2])); then
            say "  $line"
        fi
    done 3>"$1"
    [[ ! -t 2 ]] || printf '\r\e[K' >&2
}

# build_extensions DIRECTORY: compile what has changed in that copy of the project, in place.
build_extensions() {
    (cd "$1" && FASTKV_CLIENT_ONLY=0 "$VENV/bin/python" -u setup.py --quiet build_ext --inplace 2>&1) |
        _show_progress "$VENV/build.log" && return
    tail -n 40 "$VENV/build.log" >&2
    say "the complete output is in $VENV/build.log"
    return 1
}

# install_fastkv [dev|test|chaos|docs|postgres [core]]: create .venv, and bring its packages and the compiled modules up
# to date. With `core`, only the first build runs mypyc.
install_fastkv() {
    local extra=${1:-} only=${2:-} packages sources installed='' built='' extras='' installer='' status=0
    # Without bytecode, every process would first compile the sources of everything that it imports.
    unset PYTHONDONTWRITEBYTECODE
    # `python -m` and `python -c` import from the current directory, which may be an application's.
    pushd "$ROOT" >/dev/null || return
    # An earlier release may have created .venv with an older Python.
    _is_good_python "$VENV/bin/python" || {
        check_prerequisites
        say "creating $VENV"
        "$PYTHON" -m venv --without-pip --clear "$VENV"
    }
    packages=$(_digest "$ROOT/pyproject.toml" "$ROOT/fastkv/version.py")
    sources=$(shopt -s globstar && _digest "$ROOT/setup.py" "$ROOT"/fastkv/_core/**/*.p[yx][xd])
    # The stamp holds both digests as of the last success, and the extras that are installed.
    [[ ! -r $STAMP ]] || read -r installed built extras <"$STAMP" || true
    [[ -n $built ]] || only=''
    [[ $installed == "$packages" ]] && _has_core || built=''
    [[ $only == core ]] || mypyc_is_current || built=''
    [[ $built == "$sources" ]] || check_prerequisites
    if [[ $installed != "$packages" ]]; then
        extras=''
        say "installing the build tools"
        # pip leaves a core idle. Otherwise every node would compile the same bytecode during its first start.
        "$VENV/bin/python" -m compileall -qq "$ROOT/fastkv" &
        _install_build_tools || die "installing the build tools failed; see pip's output above"
    fi
    # The extra dev includes all others.
    if [[ $installed != "$packages" || (-n $extra && " $extras " != *" $extra "* && " $extras " != *" dev "*) ]]; then
        say "installing fastkv's dependencies${extra:+, and those of [$extra]}"
        extras="$extras $extra"
        _install_package "$extra" &
        installer=$!
    fi
    if [[ $built != "$sources" ]]; then
        say "compiling fastkv; the first build takes about three minutes"
        FASTKV_ONLY=$only build_extensions "$ROOT" || status=1
    fi
    [[ -z $installer ]] || wait "$installer" || die "installing the dependencies failed; see pip's output above"
    [[ $status -eq 0 ]] || die "building fastkv failed; see the output above"
    printf '%s %s %s\n' "$packages" "$sources" "$extras" >"$STAMP"
    popd >/dev/null || return
}
