#!/usr/bin/env bash
# Build or serve the documentation site, or regenerate the generated pages.
# The first run creates .venv and installs the dependencies. Works from any directory.
#
#   scripts/docs.sh [build|serve|update] [MKDOCS ARGUMENT...]
#
#   build   build the site in build/site, and fail on broken links (the default)
#   serve   serve the site on http://127.0.0.1:8000, and rebuild it on every change
#   update  regenerate docs/cli.md and the tables of docs/configuration.md from the source
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

command=${1:-build}
shift || true
case $command in
    -h | --help) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}" && exit ;;
    build | serve | update) ;;
    *) die "unknown command '$command': expected build, serve or update" ;;
esac

install_fastkv docs
cd "$ROOT"
# Suppress the announcement that the theme prints on every run.
export DISABLE_MKDOCS_2_WARNING=true NO_MKDOCS_2_WARNING=true
case $command in
    build | serve) exec "$VENV/bin/python" -m mkdocs "$command" --strict "$@" ;;
    update) exec "$VENV/bin/python" -m fastkv.cli.docgen ;;
esac
