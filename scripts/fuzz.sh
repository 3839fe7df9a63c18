#!/usr/bin/env bash
# Fuzz fastkv's decoders under the address and undefined-behaviour sanitizers, by default for ten minutes each. The
# coverage of both the Python and the compiled code guides the mutations. The first run creates .venv, and a debug build
# in build/fuzz. Works from any directory.
#
#   scripts/fuzz.sh [--seconds N] [--seed N] [--list] [DECODER...]
#   scripts/fuzz.sh --again FILE DECODER     reproduce a failure from build/fuzzed/found (use an absolute path)
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[[ ${1:-} != -h && ${1:-} != --help ]] || { sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit; }

need "clang libclang-rt-dev" "clang" clang --version
provide
install_fastkv dev
export PATH="$VENV/bin:$PATH" FASTKV_INTERPRETED=1
python -c 'import atheris' 2>/dev/null || pip install --quiet atheris

cd "$ROOT"
[[ " $* " == *" --list "* ]] && exec python -m tests.fuzz --list

# Build in a copy, because the debug modules have the same names as the release modules.
copy="$ROOT/build/fuzz"
mkdir -p "$copy"
rm -rf "${copy:?}"/{fastkv,tests} # a module may have moved since the last run
tar -c --exclude='*.so' fastkv tests setup.py pyproject.toml README.md LICENSE | tar -x -C "$copy"
cd "$copy"
FASTKV_DEBUG=1 CC=clang CFLAGS="-w -fsanitize=address,fuzzer-no-link" python setup.py --quiet build_ext --inplace

# This library has libFuzzer and both sanitizers. Fibers copy the stack, so its guard zones must move to the heap.
LD_PRELOAD="$(python -c 'import atheris; print(atheris.path())')/asan_with_fuzzer.so" PYTHONMALLOC=malloc \
    ASAN_OPTIONS=detect_leaks=0:detect_stack_use_after_return=1 UBSAN_OPTIONS=print_stacktrace=1 \
    exec python -m tests.fuzz --into "$ROOT/build/fuzzed" "$@"
