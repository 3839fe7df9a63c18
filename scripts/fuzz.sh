#!/usr/bin/env bash
# Fuzz the decoders of fastkv, each for an hour twice. First, atheris chooses the bytes by what they reach in Python. Then
# it goes on from these with a debug build of the compiled core that the address sanitizer watches, which cannot tell what
# they reach. The first run makes .venv and that build. Works from any directory.
#
#   scripts/fuzz.sh [--seconds N] [--list] [DECODER...]
#   scripts/fuzz.sh --again FILE DECODER     shows what breaks it: a file of build/fuzzed/found, with its whole path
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

# In a copy, because the modules of this build have the same names as the others.
copy="$ROOT/build/fuzz"
mkdir -p "$copy"
tar -c --exclude='*.so' fastkv tests setup.py pyproject.toml README.md LICENSE | tar -x -C "$copy"
cd "$copy"
FASTKV_DEBUG=1 CC=gcc CFLAGS=-fsanitize=address LDFLAGS=-fsanitize=address python setup.py --quiet build_ext --inplace

LD_PRELOAD="$(gcc -print-file-name=libasan.so)" ASAN_OPTIONS=detect_leaks=0 PYTHONMALLOC=malloc \
    python -m tests.fuzz --into "$into" "$@" || status=1
exit $status
