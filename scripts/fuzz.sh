#!/usr/bin/env bash
# Fuzz fastkv's decoders in two passes, by default for an hour per decoder in each. The first pass uses atheris, guided
# by Python coverage. The second continues from that corpus on a debug build of the compiled core with the address
# sanitizer, which gives no coverage feedback. The first run creates .venv and that build. Works from any directory.
#
#   scripts/fuzz.sh [--seconds N] [--list] [DECODER...]
#   scripts/fuzz.sh --again FILE DECODER     reproduce a failure from build/fuzzed/found (use an absolute path)
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[[ ${1:-} != -h && ${1:-} != --help ]] || { sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit; }

need gcc "gcc with its address sanitizer" gcc -print-file-name=libasan.so
provide
install_fastkv dev
export PATH="$VENV/bin:$PATH" FASTKV_INTERPRETED=1
python -c 'import atheris' 2>/dev/null || pip install --quiet atheris

into="$ROOT/build/fuzzed"
cd "$ROOT"
[[ " $* " == *" --list "* ]] && exec python -m tests.fuzz --list
status=0
python -m tests.fuzz --into "$into" "$@" || status=1

# Build in a copy, because the debug modules have the same names as the release modules.
copy="$ROOT/build/fuzz"
mkdir -p "$copy"
tar -c --exclude='*.so' fastkv tests setup.py pyproject.toml README.md LICENSE | tar -x -C "$copy"
cd "$copy"
FASTKV_DEBUG=1 CC=gcc CFLAGS=-fsanitize=address LDFLAGS=-fsanitize=address python setup.py --quiet build_ext --inplace

LD_PRELOAD="$(gcc -print-file-name=libasan.so)" ASAN_OPTIONS=detect_leaks=0 PYTHONMALLOC=malloc \
    python -m tests.fuzz --into "$into" "$@" || status=1
exit $status
