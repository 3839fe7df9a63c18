# Searches that find more the longer they run. The simulator and the fuzzers take their seeds from the date.
name: Nightly

on:
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    container:
      image: python:3.14-bookworm
      options: --init
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: simulation-3
            run: .venv/bin/python -m tests.sim --seed today --count 1000 --operations 1000 --quiet --nodes 3
          - name: simulation-5
            run: .venv/bin/python -m tests.sim --seed today --count 1000 --operations 1000 --quiet --nodes 5
          - name: fuzzing
            run: ./scripts/fuzz.sh --seed "$(date -u +%Y%m%d)"
          - name: soak
            run: .venv/bin/python -m bench.soak --output build/soak.json
    steps:
      - uses: actions/checkout@v5
      - name: Build
        run: ./scripts/test.sh tests/test_compiled.py
      - run: set -x; ${{ matrix.run }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.name }}
          if-no-files-found: ignore
          path: |
            build/fuzzed/found
            build/soak.json
