#!/usr/bin/env bash
# Lint the console's JavaScript with Biome, and check its JSDoc types with TypeScript. Works from any directory.
#
#   scripts/lint-console.sh
#
# Needs Node.js and npm. The first run installs both tools into build/console/. Their versions and configuration, and
# the shared types, are in tests/console/lint/.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

case ${1:-} in
    '') ;;
    -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
    *) die "unknown argument: $1; see --help" ;;
esac

use_cached_programs
has_node || die "missing: Node.js $NODE_VERSION and npm. Run scripts/provide.sh node"

cd "$ROOT"
config=tests/console/lint
prefix=build/console

if ! cmp -s "$config/requirements.txt" "$prefix/requirements.txt"; then
    mapfile -t packages < <(grep -v '^#' "$config/requirements.txt")
    say "installing ${packages[*]} into $prefix"
    rm -rf "$prefix" # other versions, or an interrupted installation
    mkdir -p "$prefix"
    npm install --no-fund --no-audit --no-update-notifier --ignore-scripts --loglevel=error --prefix="$prefix" \
        "${packages[@]}" >&2 || die "cannot install ${packages[*]}; see npm's output above"
    cp "$config/requirements.txt" "$prefix"
fi

status=0
PATH=$PWD/$prefix/node_modules/.bin:$PATH
biome lint --config-path="$config" --error-on-warnings fastkv/api/http/static/*.js || status=1
tsc --project "$config" || status=1
exit "$status"
